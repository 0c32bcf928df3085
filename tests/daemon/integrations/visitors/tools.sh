#!/usr/bin/env bash
# Writes the files of a site into the current folder, or visits that site and prints what it gets.
#
#   tools.sh publish | honest URL | ambiguous URL
set -euo pipefail

readonly SITE=${2-}

publish() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=site -keyout key.pem -out site.pem
    cat key.pem >>site.pem
    mkdir -p www/{repo,staff/shop}
    cd www
    echo '<script>let ran = 0; onload = () => { document.body.innerText = ran + " scripts ran"; };</script>' >index.html
    for number in {1..40}; do
        echo 'ran++;' >"$number.js"
        echo "<script async fetchpriority=high src=$number.js></script>" >>index.html
    done

    echo 'the package' >repo/shop++_1_all.deb
    cat >repo/Packages <<EOF
Package: shop++
Version: 1
Architecture: all
Filename: ./shop++_1_all.deb
Size: $(stat -c %s repo/*.deb)
SHA256: $(sha256sum repo/*.deb | cut -d ' ' -f 1)
EOF

    cd staff/shop
    echo 'the source' >file
    git init --quiet
    git add file
    git -c user.name=test -c user.email=test@localhost commit --quiet --message first
    # A client asks for loose objects first, so a packed repository causes several 404.
    git repack -adq
}

get() {
    local status
    status=$(curl --silent --show-error --insecure --path-as-is --output body --write-out '%{http_code}' "${@:2}" "$SITE$1")
    echo "$1 $status $(<body)"
}

honest() {
    get /staff/shop/file
    get /staff/shop/file --anyauth --user ann:secret
    get /news
    # Only the cache still answers this with 200.
    get /news --header 'Answer-Status: 500'
    get /v1/bucket/./a%2Fb --request PUT --data object
    get /1.js --range 1-3
    for _ in {1..8}; do
        get /wp-login.php --user-agent Googlebot/2.1
    done

    for copy in first second; do
        git -c http.sslVerify=false clone --quiet "https://ann:secret@${SITE#https://}/staff/shop/.git" "$copy"
        echo "cloned: $(<"$copy/file")"
    done

    # With a root of its own, apt reads none of the host's settings and sources.
    mkdir -p etc/apt var/{lib/apt/lists,cache/apt/archives}/partial
    echo "deb [trusted=yes] $SITE/repo ./" >etc/apt/sources.list
    echo "Dir \"$PWD\"; Acquire::https { Verify-Peer false; Verify-Host false; };" >apt.conf
    export APT_CONFIG=apt.conf
    apt-get -qq update --error-on=any
    apt-get -qq download shop++
    echo "downloaded: $(cat ./*.deb)"
}

ambiguous() {
    get /repo/../1.js
    get '/v1/a/..;/b'
    get /v1/a%00
    get /v1/a --http1.1 --request-target '/v1/a#b'
    get '/search?colour=red&colour=blue&size=s&brand=a'
}

"$1"
