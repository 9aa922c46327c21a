# shellcheck shell=bash
# Has what a reader of docs/run/production.md brings along, and the checks after its last section.
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=bank.example -addext subjectAltName=DNS:bank.example \
    -keyout bank.key -out bank.crt
curl() { command curl --fail --noproxy '*' --cacert bank.crt --connect-to ::10.0.0.6 "$@"; }

# The provider is a file with its key, and a token of the user `ann`.
token=$(node -e '
    const { publicKey, privateKey } = crypto.generateKeyPairSync("ed25519");
    fs.writeFileSync("jwks.json", JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] }));
    const claims = { iss: "https://login.bank.example", aud: "https://api.bank.example", sub: "ann", exp: 4e9 };
    const text = [{ alg: "EdDSA" }, claims].map((it) => Buffer.from(JSON.stringify(it)).toString("base64url")).join(".");
    console.log(text + "." + crypto.sign(null, Buffer.from(text), privateKey).toString("base64url"));')
for n in 1 2 3; do ssh "root@10.0.0.$n" 'cat > /jwks.json' < jwks.json; done

check_bank() {
    local page=(--header "Authorization: Bearer $token" --header 'Origin: https://bank.example' --data)
    quorate data list holds | grep '"since":'
    timeout 90 bash -c 'until quorate cluster status | grep "can be restored from"; do sleep 1; done'
    curl https://bank.example/ | grep '<script'
    ssh root@10.0.0.1 systemctl stop quorate
    curl --retry 30 --retry-delay 1 "${page[@]}" '{"account":"@ann"}' https://bank.example/v1/call/open
    (curl --no-buffer --max-time 10 "${page[@]}" '{}' https://bank.example/v1/live/accounts || true) | grep '"available":10000'
}
