# python.sh NAME PACKAGE...: installs Python packages to an environment of their own, the directory NAME in the cache.
venv=$cache/$1
shift
# The environment is made again when the versions change.
[ "$(cat "$venv/installed" 2>/dev/null)" = "$*" ] && exit
echo "installing $* to $venv"
sh -eu "$(dirname "$0")/debian.sh" "python3 -c 'import ensurepip'" python3-venv python
python3 -m venv --clear "$venv"
"$venv/bin/python" -m pip install --quiet --no-compile --disable-pip-version-check "$@"
echo "$*" >"$venv/installed"
