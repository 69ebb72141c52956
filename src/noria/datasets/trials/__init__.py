"""Try a script on the public sample, and say what its reader or its asker may have got wrong."""
