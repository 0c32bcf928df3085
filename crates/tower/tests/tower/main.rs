//! Tests the layer through its public API. The tests share one program, because cargo runs programs
//! one after another.

mod layer;
mod outcome;
