# languages.sh: installs the packages of the examples in Python and Node, their linters, Node and nginx to `languages` in the cache.
scripts=$(dirname "$0")
examples=$scripts/../../../examples/languages
# shellcheck disable=SC2046 # Each line is one package.
sh -eu "$scripts/python.sh" languages/python $(cat "$examples/python/requirements.txt" "$examples/python/requirements-dev.txt")

sh -eu "$scripts/conda.sh" nginx 1.31.1
ln -sf "$cache/conda/nginx-1.31.1/sbin/nginx" "$cache/languages/nginx"

sh -eu "$scripts/conda.sh" nodejs 26.10.0
PATH=$cache/conda/nodejs-26.10.0/bin:$PATH
node=$cache/languages/node
mkdir -p "$node"
ln -sf "$cache/conda/nodejs-26.10.0/bin/node" "$node/node"
cmp -s "$examples/node/package-lock.json" "$node/installed" && exit
echo "installing the packages of the Node example to $node"
cp "$examples/node/package.json" "$examples/node/package-lock.json" "$node"
(cd "$node" && npm ci --include=dev --ignore-scripts --no-audit --no-fund --loglevel=error)
cp "$node/package-lock.json" "$node/installed"
