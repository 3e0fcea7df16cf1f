//! Passes an `FnOnce` and its result through a `&mut dyn FnMut`, without an allocation. A function that
//! takes a closure that way is compiled once, and not again for each caller.

/// A closure that is still to run, and then its result.
pub(crate) struct Call<F, R> {
    work: Option<F>,
    result: Option<R>,
}

impl<F, R> Call<F, R> {
    pub fn new(work: F) -> Self {
        Self { work: Some(work), result: None }
    }

    /// Hands the closure to `call`, the first time.
    #[inline]
    pub fn run(&mut self, call: impl FnOnce(F) -> R) {
        if let Some(work) = self.work.take() {
            self.result = Some(call(work));
        }
    }

    /// `None` if it has not run to its end.
    pub fn result(self) -> Option<R> {
        self.result
    }
}
