# mariadb.sh: unpacks MariaDB 11.8 of Debian 13 with its libraries to `mariadb-11.8` in the cache. It uses the system's mirror of
# Debian, but package lists of its own, and installs nothing on the system.
prefix=$cache/mariadb-11.8
[ -e "$prefix/installed" ] && exit
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -m 1 '/debian/$' || true)}
if [ -z "$mirror" ] || [ ! -e $keyring ]; then
    echo "MariaDB 11.8 needs apt-get, the package debian-archive-keyring, and a mirror of Debian in DEBIAN_MIRROR" >&2
    exit 1
fi
echo "installing MariaDB 11.8 to $prefix"
rm -rf "$prefix"
mkdir -p "$prefix/apt/lists/partial" "$prefix/apt/archives/partial" "$prefix/bin"
cd "$prefix/apt"
echo "deb [signed-by=$keyring] $mirror trixie main" >sources.list
: >status
cat >apt.conf <<END
Dir::State "$PWD";
Dir::State::status "$PWD/status";
Dir::Cache "$PWD";
Dir::Etc::SourceList "$PWD/sources.list";
Dir::Etc::SourceParts "-";
APT::Sandbox::User "$(id -un)";
Acquire::Languages "none";
#clear APT::Update;
#clear Acquire::IndexTargets::deb::DEP-11;
END
apt-get -qq -c apt.conf update
apt-get -qq -c apt.conf install --download-only --no-install-recommends mariadb-server-core mariadb-client-core
for package in archives/*.deb; do dpkg-deb --extract "$package" "$prefix"; done
cd "$prefix"
rm -r apt

# The programs need a newer C library than that of Debian 12, so scripts start them with the loader that came with them.
loader=$(echo "$prefix"/usr/lib/*-linux-gnu/ld-linux*.so.*)
for program in sbin/mariadbd bin/my_print_defaults; do
    printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s" "$@"\n' "$loader" "${loader%/*}" "$prefix/usr/$program" >"bin/${program#*/}"
done
printf '#!/bin/sh\nexec "%s/usr/bin/mariadb-install-db" "$@" --basedir="%s" --force\n' "$prefix" "$prefix" >bin/mariadb-install-db
chmod +x bin/*
ln -s usr/share share
ln -s bin sbin
bin/mariadbd --version | grep -F ' 11.8.'
touch installed
