# debian.sh COMMAND PACKAGE FORMULA: installs a Debian package if a command with its program fails. Where it cannot, it
# names the command to run, which on macOS installs a formula of Homebrew.
eval "$1" >/dev/null 2>&1 && exit
if [ "$(uname)" = Darwin ]; then
    echo "install it with \`brew install $3\`" >&2
    exit 1
elif [ ! -e /etc/debian_version ] || [ "$(id -u)" != 0 ]; then
    echo "install it, on Debian with \`sudo apt-get install $2\`" >&2
    exit 1
fi
# The run level keeps the scripts of the package from starting a server.
export DEBIAN_FRONTEND=noninteractive RUNLEVEL=1
apt_get() { apt-get -qq -o DPkg::Lock::Timeout=120 "$@"; }
install() { apt_get install -y --no-install-recommends "$2"; }
# The package lists are only updated if they are too old.
install "$@" || { apt_get update && install "$@"; }
