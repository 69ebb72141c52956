"""What private jobs with named miners share: streaming jobs and native jobs build on it."""
