//! Makes the transactions of sqlx usable for enqueueing.

/// Implements `Transaction` for the transactions of sqlx on a database, and defines the driver's
/// `EnqueueIn` and `EnqueueInTransaction`, which pass the job on to `goqueue-core`.
#[macro_export]
macro_rules! enqueue_in {
    ($driver:ty, $database:ty, $connection:ty) => {
        $crate::enqueue_in!($driver, $database);

        /// Marks the implementation of `StoreIn` for a bare connection of sqlx.
        #[derive(Debug)]
        pub enum Bare {}

        impl goqueue_core::transaction::StoreIn<Bare> for $connection {
            fn connection_to_store_in(&mut self) -> goqueue_core::transaction::Connection<'_> {
                goqueue_core::transaction::Connection::Native(self)
            }
        }
    };
    ($driver:ty, $database:ty) => {
        impl goqueue_core::transaction::Transaction<$driver> for sqlx::Transaction<'_, $database> {
            fn connection(&mut self) -> goqueue_core::transaction::Connection<'_> {
                goqueue_core::transaction::Connection::Native(&mut **self)
            }
        }

        /// [`enqueue_in`](goqueue_core::transaction::Transactional::enqueue_in) for the sqlx
        /// transactions of this driver alone.
        ///
        /// Programs do not need it: without this import, the same call accepts any client and
        /// database.
        pub trait EnqueueIn {
            /// Enqueues a job in `tx`, which must use the queue's database.
            #[must_use = "the job is enqueued when this is awaited"]
            fn enqueue_in<'a, J: goqueue_core::Job>(
                &'a self,
                tx: &'a mut sqlx::Transaction<'_, $database>,
                job: J,
            ) -> EnqueueInTransaction<'a>;
        }

        impl EnqueueIn for goqueue_core::Queue {
            fn enqueue_in<'a, J: goqueue_core::Job>(
                &'a self,
                tx: &'a mut sqlx::Transaction<'_, $database>,
                job: J,
            ) -> EnqueueInTransaction<'a> {
                EnqueueInTransaction {
                    connection: &mut **tx,
                    enqueue: self.enqueue(job),
                }
            }
        }

        /// A job to enqueue in a transaction. Await it to store the job.
        #[must_use = "the job is enqueued when this is awaited"]
        #[derive(Debug)]
        pub struct EnqueueInTransaction<'a> {
            connection: &'a mut <$database as sqlx::Database>::Connection,
            enqueue: goqueue_core::queue::Enqueue,
        }

        impl EnqueueInTransaction<'_> {
            fn map(
                mut self,
                set: impl FnOnce(goqueue_core::queue::Enqueue) -> goqueue_core::queue::Enqueue,
            ) -> Self {
                self.enqueue = set(self.enqueue);
                self
            }

            goqueue_core::enqueue_in_setters!();
        }

        impl<'a> IntoFuture for EnqueueInTransaction<'a> {
            type Output = goqueue_core::Result<goqueue_core::Enqueued>;
            type IntoFuture = futures_util::future::BoxFuture<'a, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                let connection = goqueue_core::transaction::Connection::Native(self.connection);
                self.enqueue.store_on(connection)
            }
        }
    };
}
