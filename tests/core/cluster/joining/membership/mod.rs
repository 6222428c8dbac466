//! How a cluster keeps its member list healthy after boards have joined: which boards vote, and
//! what happens when a board goes offline, loses its data, or is replaced.

mod ca_backup;
mod ca_key;
mod damaged_files;
mod key_renewal;
mod lost_data;
mod never_contacted;
mod offline_boards;
mod renaming;
mod replace_flag;
mod stolen_cards;
mod voters;
