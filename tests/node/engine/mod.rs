//! A member with its threads, on a real log and a real database.

mod basics;
mod directory;
mod fixture;
mod founding;
mod queues;
mod refound;
mod trouble;
mod watching;
