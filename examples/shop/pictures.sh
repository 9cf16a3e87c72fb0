#!/usr/bin/env bash
# Runs the shop on a new database, and takes the pictures of the README and the guides with headless Chromium.
# Usage: pictures.sh [SECONDS OF TRAFFIC] [FOLDER]. SHOP and CHROMIUM may name the programs.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
seconds=${1:-420}
folder=${2:-$root/docs/src/images}
chromium=$(command -v "${CHROMIUM:-chromium}") || { echo "install chromium, or set CHROMIUM" >&2; exit 1; }
mkdir -p "$folder"
work=$(mktemp -d)

shop=(cargo run --quiet --manifest-path "$root/Cargo.toml" -p goqueue-shop --)
[[ -z ${SHOP:-} ]] || shop=("$(realpath "$SHOP")")
(cd "$work" && unset GOQUEUE_WEB_PASSWORD && exec "${shop[@]}" --port 0) >"$work/log" 2>&1 &
pid=$!
trap 'kill $pid 2>/dev/null && wait $pid; rm -rf "$work"' EXIT

check() { kill -0 $pid 2>/dev/null || { cat "$work/log" >&2; exit 1; }; }
until link=$(grep -som1 'http://127.0.0.1:[0-9]*/jobs?token=[0-9a-f]*' "$work/log"); do
    check
    sleep 1
done
url=${link%\?*}
# The carrier is down at first, so this order fails halfway.
order=$(curl -fsS --noproxy '*' -X POST "${url%/jobs}/tenants/acme/orders/42")
echo "waiting for $seconds s of traffic on $url"
sleep "$seconds"

flags=(--headless --hide-scrollbars --disable-background-networking --user-data-dir="$work/profile")
# Chromium does not start its sandbox as root.
((EUID)) || flags+=(--no-sandbox)

# Takes a name, further parameters and a height.
picture() {
    curl -fsS --noproxy '*' -o /dev/null "$link$2"
    "$chromium" "${flags[@]}" --window-size="1200,$3" --screenshot="$work/$1.png" "$link$2" >"$work/browser" 2>&1 ||
        { cat "$work/browser" >&2; exit 1; }
    mv -v "$work/$1.png" "$folder"
}
picture queues "" 900
picture failures "&view=failures" 420
picture history "&view=history" 900
picture workflow "&view=workflows&id=${order#/orders/}" 720
