//! The files of a backup, and the places that keep them.
