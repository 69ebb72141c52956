"""Integer expressions, and a function that evaluates them natively or in a unit."""

SETUP = """
import io
import numpy as np
import pandas as pd
from scipy import linalg, ndimage, signal, sparse, spatial, special, stats
from sklearn import metrics
from sklearn.utils.random import sample_without_replacement

n = 100_000
many = np.arange(n)
few = np.array([3, 0, 2, 2, 1])
mask = few > 1
real = np.array([0.5, 2.5, 1.5, 4.5, 3.5])
square = np.arange(9).reshape(3, 3) * n
halves = many % 2
table = pd.DataFrame({"key": halves, "value": many})
old = lambda: np.random.RandomState(1)
new = lambda: np.random.default_rng(1)

# NumPy takes a short cut for scalars once a function has met their type.
np.square(few.astype(np.intp))

def changed(array, change):
    array = array.copy()
    change(array)
    return array
"""

SMALL_TYPES = ("bool", "int8", "uint8", "int16", "uint16", "int32", "uint32", "intc", "uintc")
REDUCTIONS = (
    *("{}.sum()", "{}[1:20].prod()", "{}.cumsum()[-1]", "{}[1:20].cumprod()", "np.nansum({})"),
    *("{}.reshape(100, -1).trace()", "np.add.reduceat({}, [0, 5])", "pd.Series({}).sum()"),
    "sparse.csr_array({}[None, :500]).sum()",
)


def split(text):
    return [expression.strip() for line in text.strip().splitlines() for expression in line.split(";")]


SAME = {
    "reductions": [form.format(f"many.astype('{name}')") for name in SMALL_TYPES for form in REDUCTIONS],
    "creation": split("""
        many.sum(); np.array(1); np.array(-1); np.array([n]) * n; np.array([2**40]); np.array([2**63])
        np.array([True, 2]); np.array(range(3)); np.full(2, n); np.zeros(2, int); np.ones(2, 'int')
        np.ones(2, 'uint'); np.ones(2, np.int_); np.ones(2, np.uint); np.int_(n) * n; real.astype(int)
        np.arange(np.int8(3)); np.arange(np.int32(3)); np.linspace(0, 2**40, 3, dtype=int); np.r_[1:4, 7]
        np.mgrid[:2, :2]; np.ogrid[:3]; np.indices((2, 2)); np.eye(2, dtype=int); np.fromiter([1], int)
        np.vander(few * 1000); np.loadtxt(['1 2'], int); np.genfromtxt(['1 2'], None); np.iinfo(int).max
        np.vectorize(lambda x: n)(real); np.zeros(1, [('a', int)])['a']; np.ma.array(many).sum()
        repr(few); repr(few.astype(np.int32)); str(np.result_type(1)); str(np.result_type(True, 1))
    """),
    "Python integers": split("""
        np.square(n); np.abs(-n) * n; np.negative(n) * n; np.sign(n); np.floor(n); np.invert(n); np.sqrt(n)
        np.multiply(n, n); np.add(2**30, 2**30); np.power(10, 12); np.left_shift(1, 40); np.lcm(n, n + 1)
        np.maximum(n, 1); np.floor_divide(2**40, 3); np.divmod(n, 7); np.mod(n, 7); np.clip(n, 0, 5)
        np.bitwise_or(1, 2); np.prod([n, n]); np.dot(n, n); np.round(n); np.multiply.outer(n, n)
        np.where(mask, n, 0); np.select([mask], [n], 0); np.choose(mask, [1, n]); np.ldexp(1.0, 40)
        mask * n; n * mask; mask + 2**40; 1 - mask; mask << 40; 2**mask; mask // 1; np.True_ * n; mask % 2
        few.astype(np.int32) * 2; few.astype(np.uint8) + 1; few < 2**70; np.float32(1) * 2**40
    """),
    "arithmetic": split("""
        many @ many; (many**2).sum(); square @ square; np.einsum('i,i', many, many); np.kron(few, few * n)
        np.linalg.matrix_power(square, 3); np.convolve(few * n, few * n); np.polyval(few, n // 10)
        np.cross(square[0], square[1]); np.diff(few); 1 << few * 12; np.ldexp(real, few); many.mean()
        np.datetime64('2100-01-01', 's').astype(int); np.timedelta64(1, 's') * 2**40
    """),
    "64-bit indices": split("""
        real[few]; real.take(few); real.repeat(few); np.repeat(real, few); few.choose(real); real.flat[few]
        np.choose(few, real); changed(real, lambda a: a.put(few, 0)); np.add.reduceat(real, few)
        changed(real, lambda a: np.add.at(a, few, 1)); np.delete(real, few); np.insert(real, few, 0)
        np.partition(real, few); np.take_along_axis(real, few, 0); np.tile(real, few[:1]); np.roll(real, few)
        np.bincount(few, real); np.pad(real, few[:2]); np.ma.array(real).repeat(few); np.isin(few, few[:2])
        real.searchsorted(2, sorter=np.array([0, 2, 1, 4, 3])).item(); np.quantile(few, 0.5, method='lower')
        np.strings.multiply('a', few); np.strings.slice('abcd', few); np.strings.center('a', few)
        np.strings.replace('aaa', 'a', 'b', few); np.strings.zfill('1', few); pd.Series(real).repeat(few)
        pd.Series(real).take(few); pd.Index(few).repeat(few); special.eval_legendre(few, 0.5)
        special.spherical_jn(few, 1.0); special.bdtr(1, few + 1, 0.5); special.kn(few, 1.0)
    """),
    "counts": split("""
        np.bincount(halves) ** 2; np.histogram(halves, 2)[0] ** 2; np.count_nonzero(many) * n
        np.unique(halves, return_counts=True)[1] ** 2; np.unique_counts(halves).counts ** 2
        np.count_nonzero(square, axis=0); table.key.value_counts() ** 2; table.groupby('key').size() ** 2
        table.count() ** 2; table.key.count() * n; metrics.confusion_matrix(halves, halves) ** 2
    """),
    "random numbers": split("""
        new().integers(n, size=3); new().integers(2**40, size=3, dtype=int); new().permutation(5)
        new().choice(n, 3); new().choice(n, 3, False); new().choice(2, 3, p=[0.5, 0.5]); new().poisson(n, 3)
        new().binomial(few, 0.5); new().multinomial(n, [0.5, 0.5]); new().permuted(few)
        old().randint(n, size=3); old().randint(2**40); old().randint(few + 1); old().permutation(5)
        old().choice(n, 3); old().choice(9, 3, False); old().choice(2, 3, p=[0.5, 0.5]); old().poisson(n, 3)
        old().binomial(few, 0.5); old().multinomial(n, [0.5, 0.5]); old().geometric(0.1, 3); old().zipf(2, 3)
        old().hypergeometric(few + 1, 5, 2); old().negative_binomial(n, 0.5, 3); old().logseries(0.5, 3)
        old().choice(few.astype(np.int32), 2); old().permutation(few.astype(np.int32))
        stats.poisson.rvs(n, size=3, random_state=1); stats.binom.rvs(n, 0.5, size=3, random_state=1)
    """),
    "pandas": split("""
        table.sum(); table.groupby('key').value.sum(); table.value.cumsum().iloc[-1]; (table.index * n)[-1]
        pd.Series(mask) * n; pd.Series(real).astype(int); pd.Series([n], dtype='Int32').sum()
        pd.Series([n, n], dtype='Int32').prod(); pd.read_csv(io.StringIO('a\\n1')).a
        table[:9].groupby('key').cumcount(); table[:9].groupby('key').ngroup(); pd.crosstab(few, mask)
        pd.Series(['ab']).str.len(); pd.Series([[1, 2], [3]]).explode().index; pd.get_dummies(few, dtype=int)
        table[:4].merge(table[:4], on='key'); table[:9].pivot_table('value', 'key', aggfunc='sum')
    """),
    "SciPy and scikit-learn": split("""
        special.factorial(few * 6, exact=True); special.factorial(few * 3, exact=True) * n
        special.comb(60, 30, exact=True); linalg.pascal(20)[-1]; (sparse.csr_array(square) @ square)
        sparse.coo_array((real, (few, few))).tocsr()[few].toarray(); signal.convolve(few * n, few * n)
        ndimage.sum_labels(many, halves, [0, 1]); stats.kendalltau(halves, many // 3).statistic
        stats.mannwhitneyu(halves, many % 3).statistic; stats.kruskal(halves, many % 3).statistic
        stats.tiecorrect(halves); stats.wilcoxon(many % 5 - 1.5, method='asymptotic').zstatistic
        stats.chi2_contingency(square + n).statistic; metrics.adjusted_rand_score(halves, many % 4)
        metrics.matthews_corrcoef(halves, many % 4 > 0); metrics.cohen_kappa_score(halves, many % 4)
        metrics.mutual_info_score(halves, many % 4); metrics.fowlkes_mallows_score(halves, many % 4)
        sample_without_replacement(n, 3, random_state=1).tolist()
    """),
}
"""Expressions that have the same type and value in a unit as on a 64-bit machine."""

NARROW = split("""
    real.argsort(); real.argmax(); real.argmin(); real.argpartition(2)[2]; np.lexsort([real])
    mask.nonzero(); np.where(mask); np.argwhere(mask); np.flatnonzero(mask); many.searchsorted(few)
    np.digitize(real, [1, 2]); np.unique_all(few).indices; np.unique_inverse(few).inverse_indices
    np.unravel_index(few, (2, 2)); np.ravel_multi_index((few, few), (4, 4)); np.strings.str_len(['ab'])
    np.strings.find(['ab'], 'b'); np.strings.count(['ab'], 'b'); np.ma.array(square).count(0)
    np.intp(1); np.long(1); np.ones(1, 'l'); pd.factorize(few)[0]; pd.Series(real).argsort()
    pd.Index(real).get_indexer(real); signal.find_peaks(real)[0]; spatial.KDTree(square).query(square)[1]
""")
"""Expressions that have the same value in a unit, but 32 bits."""


def evaluate(expressions):
    """Map each expression to the type and value of its result, or to its error."""
    names = {}
    exec(SETUP, names)
    results = {}
    for expression in expressions:
        try:
            array = names["np"].asarray(eval(expression, names))
        except Exception as error:
            results[expression] = ("error", repr(error))
            continue
        values = [f"{x:.9g}" if isinstance(x, float) else str(x) for x in array.ravel().tolist()]
        results[expression] = (str(array.dtype), " ".join(values))
    return results
