# Lints the examples and checks their types: cargo xtask with languages -- sh -eu examples/languages/lint.sh
tools=$GOQUEUE_TEST_LANGUAGES
cd "$(dirname "$0")/python"
"$tools/python/bin/ruff" check --no-cache
"$tools/python/bin/ruff" format --no-cache --check
"$tools/python/bin/mypy" --cache-dir "$tools/mypy" .
cd ../node
"$tools/node/node" "$tools/node/node_modules/.bin/biome" ci --error-on-warnings handler.mjs
