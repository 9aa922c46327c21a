# shellcheck shell=bash
# Runs before the commands of docs/run/production.md and web-proxy.md (see production.rs). It provides what a reader
# would already have: a certificate for the web server, and a login provider. `check_bank` runs after the last section.

# A self-signed certificate for bank.example. curl trusts it, and sends all requests to the web server at 10.0.0.6.
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=bank.example -addext subjectAltName=DNS:bank.example \
    -keyout bank.key -out bank.crt
curl() { command curl --fail --noproxy '*' --cacert bank.crt --connect-to ::10.0.0.6 "$@"; }

# The login provider is only a file with its public key, which each node gets, and a token of the user `ann`.
token=$(node -e '
    const { publicKey, privateKey } = crypto.generateKeyPairSync("ed25519");
    fs.writeFileSync("jwks.json", JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] }));
    const claims = { iss: "https://login.bank.example", aud: "https://api.bank.example", sub: "ann", exp: 4e9 };
    const encode = (part) => Buffer.from(JSON.stringify(part)).toString("base64url");
    const text = [{ alg: "EdDSA" }, claims].map(encode).join(".");
    console.log(text + "." + crypto.sign(null, Buffer.from(text), privateKey).toString("base64url"));')
for n in 1 2 3; do ssh "root@10.0.0.$n" 'cat > /jwks.json' < jwks.json; done

check_bank() {
    # The options of curl for a request that the bank's page sends for ann.
    local page=(--header "Authorization: Bearer $token" --header 'Origin: https://bank.example' --data)

    # The backup works, and the web server serves the page.
    timeout 90 bash -c 'until quorate cluster status | grep "can be restored from"; do sleep 1; done'
    curl https://bank.example/ | grep '<script'

    # With one node down, ann can still open an account, and sees it in a live query.
    ssh root@10.0.0.1 systemctl stop quorate
    curl --retry 30 --retry-delay 1 "${page[@]}" '{"account":"@ann"}' https://bank.example/v1/call/open
    (curl --no-buffer --max-time 10 "${page[@]}" '{}' https://bank.example/v1/live/accounts || true) | grep '"available":10000'
}
