//! A loaded model.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::matrix::Matrix;
use crate::{InvalidModel, Plan, Tensor};

/// A checked blob. Clones share it.
#[derive(Clone)]
pub struct Model(Arc<Loaded>);

struct Loaded {
    blob: Box<dyn AsRef<[u8]> + Send + Sync>,
    plan: Plan,
    /// The bytes and the number of columns.
    tensors: BTreeMap<Tensor, (Range<usize>, usize)>,
}

impl Model {
    /// Checks the plan and the blob's length. It reads no tensor, because every bit pattern in them is valid.
    pub fn load(blob: impl AsRef<[u8]> + Send + Sync + 'static) -> Result<Self, InvalidModel> {
        let plan = Plan::read(blob.as_ref())?;
        let (mut tensors, mut end) = (BTreeMap::new(), plan.bytes());
        for (tensor, rows, columns) in plan.tensors() {
            let start = end;
            end += tensor.bytes(rows, columns);
            tensors.insert(tensor, (start..end, columns));
        }
        let length = blob.as_ref().len();
        if length != end {
            return Err(InvalidModel(format!(
                "the model has {length} bytes, but its plan needs {end}; import or install it again"
            )));
        }
        Ok(Self(Arc::new(Loaded { blob: Box::new(blob), plan, tensors })))
    }

    pub fn plan(&self) -> &Plan {
        &self.0.plan
    }

    /// Whether both come from one call of [`load`](Self::load).
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn bytes(&self, tensor: Tensor) -> &[u8] {
        &(*self.0.blob).as_ref()[self.0.tensors[&tensor].0.clone()]
    }

    pub(crate) fn matrix(&self, tensor: Tensor) -> Matrix<'_> {
        Matrix { bytes: self.bytes(tensor), columns: self.0.tensors[&tensor].1 }
    }
}

impl fmt::Debug for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Model").field(self.plan()).finish()
    }
}
