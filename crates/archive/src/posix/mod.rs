//! Archives in the formats of `lhsmtool_posix`.
