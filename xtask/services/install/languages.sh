# languages.sh: installs the packages of the examples in Python and Node, their linters and nginx to `languages` in the cache.
scripts=$(dirname "$0")
examples=$scripts/../../../examples/languages
# shellcheck disable=SC2046 # Each line is one package.
sh -eu "$scripts/python.sh" languages/python $(cat "$examples/python/requirements.txt" "$examples/python/requirements-dev.txt")

sh -eu "$scripts/conda.sh" nginx 1.31.1
ln -sf "$cache/conda/nginx-1.31.1/sbin/nginx" "$cache/languages/nginx"

sh -eu "$scripts/debian.sh" "npm --version" npm node
node=$cache/languages/node
cmp -s "$examples/node/package-lock.json" "$node/installed" && exit
echo "installing the packages of the Node example to $node"
mkdir -p "$node"
cp "$examples/node/package.json" "$examples/node/package-lock.json" "$node"
(cd "$node" && npm ci --include=dev --ignore-scripts --no-audit --no-fund --loglevel=error)
cp "$node/package-lock.json" "$node/installed"
