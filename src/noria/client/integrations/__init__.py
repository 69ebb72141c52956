"""What joblib, scikit-learn and Dask need of an executor."""
