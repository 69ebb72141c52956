"""Fit scikit-learn's estimators to a small table, natively or in a unit."""

import warnings

import numpy as np
from sklearn.base import is_classifier, is_regressor
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.utils import get_tags

ROWS = 60
OUTPUTS = ("predict_proba", "predict", "transform", "score_samples", "mahalanobis")
ATTRIBUTES = ("embedding_", "labels_", "row_labels_", "negative_outlier_factor_")


def parameters(name):
    """Return the arguments that an estimator needs, or that keep it quick."""
    inner = Ridge() if "Regress" in name else LogisticRegression()
    if name.startswith(("Stacking", "Voting")):
        return {"estimators": [("inner", inner)]}
    if name.endswith("RandomProjection"):
        return {"n_components": 2}
    if name.endswith("SearchCV"):
        grid = "param_grid" if "Grid" in name else "param_distributions"
        return {"estimator": inner, grid: {"C": [0.01, 1.0]}, "cv": 2}
    wrappers = ("OneVs", "OutputCode", "MultiOutput", "RFE", "SelectFromModel", "Sequential", "SelfTraining")
    if name.startswith(wrappers) or name.endswith("Chain") or "ThresholdClassifier" in name:
        return {"estimator": inner}
    return {
        "ColumnTransformer": {"transformers": [("two", "passthrough", [0, 2])]},
        "FeatureUnion": {"transformer_list": [("all", "passthrough")]},
        "FrozenEstimator": {"estimator": Ridge().fit(np.eye(4), np.arange(4))},
        "Pipeline": {"steps": [("inner", inner)]},
        "SparseCoder": {"dictionary": np.eye(4)},
        "PatchExtractor": {"patch_size": (1, 2)},
        "DictionaryLearning": {"max_iter": 3},
        "MiniBatchDictionaryLearning": {"max_iter": 3},
        "TheilSenRegressor": {"max_subpopulation": 100},
        # Larger steps amplify differences in the last bit.
        "TSNE": {"max_iter": 250, "learning_rate": 0.1, "method": "exact", "early_exaggeration": 1},
    }.get(name, {})


def data(name, model):
    """Return an input and a target that suit an estimator."""
    random = np.random.default_rng(0)
    labels = np.arange(ROWS) % 2
    table = random.random((ROWS, 4)) * [1, 1.5, 2, 2.5] + labels[:, None] * 0.4
    tags = get_tags(model)
    # A matrix product would differ in the last bit, which decides ties between the splits of a tree.
    target = sum(table.T * [[1], [2], [3], [4]]) + random.random(ROWS) if is_regressor(model) else labels
    if not tags.target_tags.single_output or name.startswith(("PLS", "CCA")):
        target = np.c_[target, table[:, 0] > 0.6 if is_classifier(model) else random.random(ROWS)]
    words = [[f"w{int(value * 4)}" for value in row] for row in table]
    if name in ("DictVectorizer", "FeatureHasher"):
        return [dict.fromkeys(row, 1) for row in words], target
    if name.endswith("Vectorizer"):
        return [" ".join(row) for row in words], target
    special = {
        "IsotonicRegression": (table[:, 0], target),
        "KernelCenterer": (table @ table.T,),
        "LabelBinarizer": (labels,),
        "LabelEncoder": (labels,),
        "MissingIndicator": (np.where(table > 2, np.nan, table),),
        "MultiLabelBinarizer": (words,),
        "PatchExtractor": (table.reshape(-1, 2, 2),),
    }
    return special.get(name, (table, target))


def output(name, kind):
    model = kind(**parameters(name))
    settings = {"random_state": 0, "n_estimators": 5, "n_features": 16}
    model.set_params(**{key: value for key, value in settings.items() if key in model.get_params(False)})
    arguments = data(name, model)
    model.fit(*arguments)
    if method := next((method for method in OUTPUTS if hasattr(model, method)), None):
        result = getattr(model, method)(arguments[0])
    elif attribute := next((attribute for attribute in ATTRIBUTES if hasattr(model, attribute)), None):
        result = getattr(model, attribute)
    else:
        result = model.kneighbors()[0]
    return np.asarray(result.toarray() if hasattr(result, "toarray") else result, float).tolist()


def outputs(kinds):
    """Map the name of each estimator class to its output for the training data, or to its error."""
    results = {}
    for kind in kinds:
        try:
            with warnings.catch_warnings(action="ignore"):
                results[kind.__name__] = output(kind.__name__, kind)
        except Exception as error:
            results[kind.__name__] = repr(error)
    return results


def differences(native, sandboxed):
    """Describe each estimator that failed on either side, or whose outputs differ by more than 10⁻⁶."""
    found = {}
    for name, expected in native.items():
        if errors := [result for result in (expected, sandboxed[name]) if isinstance(result, str)]:
            found[name] = errors[0]
        elif np.shape(expected) != np.shape(sandboxed[name]):
            found[name] = f"has the shape {np.shape(sandboxed[name])}"
        elif not np.allclose(sandboxed[name], expected, rtol=1e-6, atol=1e-6):
            found[name] = f"differs by {np.abs(np.subtract(sandboxed[name], expected)).max():.2g}"
    return found
