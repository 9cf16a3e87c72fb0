#!/bin/sh
# Takes the place of `ar` and `lib.exe` in checks that link nothing: creates the library without any code.
for argument; do
    case $argument in
    -out:*) : >"${argument#-out:}" ;;
    *.a) : >"$argument" ;;
    esac
done
