//! The methods that all views have in common.

/// Defines these methods for each view. The caller names the method that returns the present value,
/// and its type.
macro_rules! views {
    ($($view:ident: $kind:ident, $get:ident -> $value:ty;)+) => {
        $(
            impl $view {
                pub(in crate::values) const fn new(entry: $crate::values::ValueEntry) -> Self {
                    Self(entry)
                }

                /// Deletes the key with all its values.
                ///
                /// For a field of a map, this removes only the field. Writes that this node has not
                /// seen yet survive.
                ///
                /// # Errors
                /// [`ValueError`](crate::ValueError) if the value cannot be deleted.
                pub async fn delete(&self) -> Result<meshwork_sync::Written, $crate::values::ValueError> {
                    self.0.remove(meshwork_crdt::Kind::$kind).await
                }

                #[doc = concat!("A stream of the present value, as [`", stringify!($get), "`](Self::", stringify!($get), ") returns it, and of each later one.")]
                #[must_use]
                pub fn watch(&self) -> $crate::values::ValueWatch<$value> {
                    let view = self.clone();
                    $crate::values::ValueWatch::new(&self.0, move || {
                        let view = view.clone();
                        async move { view.$get().await }
                    })
                }
            }
        )+
    };
}

pub(super) use views;
