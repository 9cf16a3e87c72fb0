#!/bin/sh
# JSON is an unstable output of rustdoc. Setting the variable for cargo would rebuild the dependencies.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
