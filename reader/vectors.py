#!/usr/bin/env python3
"""Checks reader.py against the vectors of all five FORMAT.md files.

Each good vector must give its result, and each bad vector its kind of error. The vectors of the chunker need the
program b3sum, because reader.py has no extended output of BLAKE3.
"""

import base64
import hashlib
import json
import pathlib
import re
import struct
import subprocess
import sys
import tempfile

import cbor2
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

import reader
from reader import require

SOURCE = pathlib.Path(__file__).resolve().parent.parent
ERRORS = {"corrupt": reader.Unreadable, "key": reader.WrongKey, "version": reader.Newer, "format": reader.Newer}


def equal(got, want):
    if got != want:
        raise AssertionError(f"got {got!r}, want {want!r}")


def refused(kind, function, *arguments):
    try:
        function(*arguments)
    except reader.Unreadable as error:
        equal(type(error), kind)
    else:
        raise AssertionError("bad input was accepted")


def quote(document, pattern):
    """Returns all matches in a document. There must be one at least."""
    matches = re.findall(pattern, (SOURCE / document).read_text(encoding="utf-8"), re.MULTILINE)
    require(matches, f"{document} has no {pattern}")
    return matches


def check_folder(folder, check):
    """Calls check(fields, body) for each vector. The field "file" is the name of the vector."""
    paths = sorted((SOURCE / folder / "testdata/vectors").iterdir())
    require(paths, f"{folder} has no vectors")

    for path in paths:
        head, body = path.read_bytes().split(b"\n\n", 1)
        fields = dict(re.findall(r"(?m)^([\w-]+): ?(.*)", head.decode()), file=path.name)
        with reader.reporting(path):
            if fields.get("expect") in ERRORS:
                refused(ERRORS[fields["expect"]], check, fields, body)
            else:
                check(fields, body)
    print(f"{folder}: {len(paths)} vectors")


def check_seal(fields, body):
    keys = reader.Keys(bytes.fromhex(fields["key"]), fields["repository"])
    bucket = bytes.fromhex(fields.get("bucket", ""))
    name = bytes.fromhex(fields.get("name", ""))

    if fields["kind"] == "object":
        plain, _ = keys.open(body, name.decode())
    elif fields["kind"] == "hashed":
        plain = b"/".join(keys.open_hashed_name(*body.decode().split(" ")))
    else:
        envelope = keys.open_envelope(body.decode(), keys.sum(reader.SUM_KEY, bucket, name))
        plain = cbor2.dumps(envelope, canonical=True)

    equal("success", fields["expect"])
    equal(hashlib.sha256(plain).hexdigest(), fields["plain-sha256"])


def unhex(body):
    return bytes.fromhex(body.decode())


def check_document(_, body):
    equal(reader.decode_document(unhex(body)), b"coffer " * 10)


def check_snapshot(fields, body):
    snapshot = reader.decode_snapshot(unhex(body))
    reader.order(snapshot)
    equal("read-only" if snapshot.get(29, 1) > 1 else "ok", fields["expect"])

    if fields["file"] == "voucher":
        voucher = snapshot.pop(36)
        equal(reader.mac(b"\x09" * 16, cbor2.dumps(snapshot, canonical=True)), voucher)


def b3sum(standard_input, *flags):
    return subprocess.check_output(["b3sum", "--raw", *flags], input=standard_input)


def first_cut(data, fields, table, border):
    """Returns the length of the first chunk of data."""
    minimum, normal, maximum, candidate = (int(fields[name]) for name in ("min", "normal", "max", "candidate"))
    end = min(maximum, len(data))

    rolling = 0
    for i in range(minimum - 64, end):
        rolling = (2 * rolling + table[data[i]]) % 2**64
        if i + 1 > minimum and rolling >> (64 - candidate) == 0:
            number = int.from_bytes(border.update(rolling.to_bytes(16, "little"))[:8], "little")
            bits = int(fields["short" if i + 1 <= normal else "long"])
            if number % 2**bits == 0:
                return i + 1
    return end


def chunk_id(key, chunk):
    """Hashes small chunks with reader.py, and large ones with b3sum, which is faster."""
    if len(chunk) < 100_000:
        return reader.blake3(chunk, key, reader.KEYED_HASH)

    with tempfile.NamedTemporaryFile() as file:
        file.write(chunk)
        file.flush()
        return b3sum(key, "--keyed", file.name)


def check_chunker(fields, body):
    secret = bytes.fromhex(fields["secret"])
    id_key = reader.derive_key(b"coffer 2026 backup chunk id key v1", secret)
    border_key = reader.derive_key(b"coffer 2026 backup chunk border key v1", secret)
    border = Cipher(algorithms.AES(border_key), modes.ECB()).encryptor()
    table = b3sum(secret, "--derive-key", "coffer 2026 backup chunk gear table v1", "--length", "2048")

    data = b3sum(fields["input"].encode(), "--length", fields["size"])
    for line in body.decode().splitlines():
        length = first_cut(data, fields, struct.unpack("<256Q", table), border)
        equal(f"{length:08x} {chunk_id(id_key, data[:length]).hex()}", line)
        data = data[length:]
    equal(len(data), 0)


def check_keyring():
    document = "keyring/FORMAT.md"
    key = bytes(range(32))
    lines = quote(document, r"^    (\w{4}-\w{4}-\w{4}-\w{4})$")
    equal(reader.paper_key("\n".join(lines)), key)
    equal(reader.paper_key("COFFER:" + "".join(lines).lower().replace("0", "o")), key)
    refused(reader.Unreadable, reader.paper_key, "\n".join(reversed(lines)))

    [target_id] = quote(document, r"At the target `(\w{32})`")
    profile = quote(document, r'^\{"repository".*\n.*\n.*\n')[0].encode()
    cipher = Cipher(algorithms.AES(reader.shared_key(key, b"repository v1")), modes.ECB())
    keys = reader.Keys(key, cipher.encryptor().update(bytes.fromhex(target_id)).hex())
    equal(keys.repo_id, json.loads(profile)["repository"])
    reader.check_profile(keys, profile)
    refused(reader.Unreadable, reader.check_profile, keys, profile + b" ")


def check_sheets():
    document = "keyring/FORMAT.md"
    key = b"\1" * 32
    kit_id = b"\2" * 16
    secrets = {person: reader.hkdf(key, kit_id, b"coffer heirs sheet v1 %d" % person)[:16] for person in (1, 2, 3)}

    [printed] = quote(document, r"^    sheet 2 +(.*)")
    numbers = [int(number) for number in printed.replace(" ", "").split(",")]
    equal(reader.read_sheet(numbers), (2, secrets[2]))
    check = reader.hkdf(secrets[2], kit_id, b"coffer heirs check v1 2")
    equal(numbers[0] // 13 % 2**14, int.from_bytes(check[:2], "big") >> 2)

    [sealed] = quote(document, r"^    keys\[1\] +(\w+)")
    kit = {"id": base64.b64encode(kit_id), "keys": ["", base64.b64encode(bytes.fromhex(sealed)), ""]}
    equal(reader.open_kit(kit, [(3, secrets[3]), (1, secrets[1])]), key)


def check_layout():
    document = "upstream/layout/FORMAT.md"
    for row in quote(document, r"^\| `(.*)` \| `(.*=)` \|$"):
        name, path = (cell.replace("x{118}", "x" * 118) for cell in row)
        equal(reader.object_name(path), name)

    content = bytes.fromhex(quote(document, r"^    ([0-9a-f]{80,})$")[0])
    equal(reader.split_file(content), (b"data", {"k": "v"}))
    refused(reader.Unreadable, reader.split_file, content.replace(b"k=v", b"k=w"))


class ListedTarget(reader.Target):
    """A target with the objects of vectors2.json."""

    def __init__(self, objects):
        self.paths = {item["name"]: item for item in objects}

    def get(self, name):
        return base64.b64decode(self.paths[name]["bytes"]), self.paths[name]["metadata"]


class ListedRepository(reader.Repository):
    """A repository with only these snapshots. Each is named after its position."""

    def __init__(self, snapshots):
        self.prefix = ""
        self.payloads = {
            f"snapshots/{number:032x}": cbor2.dumps(fields, canonical=True) for number, fields in enumerate(snapshots)
        }
        self.target = ListedTarget({"name": name} for name in self.payloads)

    def get(self, name):
        payload = self.payloads[name]
        return struct.pack("<BBII", 1, 0, len(payload), len(payload)) + payload


def check_versions():
    """A later release has added to keys 12 and 27. Version 1 drops the additions when it writes another version."""
    when = "2027-01-09T03:04:05Z"
    root = b"\x01\x00\x01\x04root\x02" + bytes(43)
    earlier = {1: bytes(16), 2: when, 3: None}
    first = {1: 1, 2: when, 9: root, 27: [earlier | {99: "later"}]}
    second = first | {12: [7] + [0] * 10, 17: bytes(16), 18: 1, 27: [earlier]}

    for statistics, count in ([7], 1), (second[12] + [1], 1), ([7] + [0] * 9 + [1], 2):
        equal(len(ListedRepository([first | {12: statistics}, second]).snapshots()), count)


def check_endpoint(file):
    vectors = json.loads((SOURCE / "proxy/testdata" / file).read_bytes())
    target = ListedTarget(vectors["objects"])
    keys = reader.choose_endpoint(target, [base64.b64decode(vectors["key"])])
    claim = reader.read_claim(target, keys)
    equal((keys.repo_id, claim["number"], claim["host"]), (vectors["id"], 1, "laptop"))

    [name] = target.find(r"(.*/bucket\..*)")
    settings = cbor2.loads(keys.open(target.get(name)[0], name)[0])
    equal((settings[2], settings[3], settings[4]), (b"Enabled", int(name[-16:], 16), b"a=b"))

    current = {}
    for version, is_current in reader.s3_objects(target, keys):
        equal(version.bucket, b"bucket")
        if is_current:
            current[version.key.decode()] = keys.open(target.get(version.file)[0])[0].decode()
    equal(current, vectors["current"])
    return target, keys


def check_endpoint_additions(target, keys):
    """Reads the attribute file and the replica of format 3. The reader needs neither, so this only checks the specification."""
    [name] = target.find(r"(.*\.a[0-9a-f]{16})")
    attributes = cbor2.loads(keys.open(target.get(name)[0], name)[0])
    version = reader.read_version(target, keys, name[:-18])
    equal((attributes[2], attributes[3], attributes[5]), (b"tagged", version.final_generation, {b"x-amz-tagging": b"c=d"}))

    rows, tombstones = {}, {}
    for name in target.find(r"(.*/index/.*)"):
        plain = keys.open(target.get(name)[0], name)[0]

        # A sequence is the content of an array of indefinite length.
        for record in cbor2.loads(b"\x9f" + plain + b"\xff"):
            if 4 in record:
                rows[record[2]] = max(record[4][1], record[4][12])
            tombstones[record[2]] = max(record.get(6, 0), tombstones.get(record[2], 0))
    equal({key for key in rows if rows[key] > tombstones[key]}, {b"lost", b"parts", b"plain", b"tagged"})


def check_access_keys():
    vectors = json.loads((SOURCE / "proxy/testdata/vectors4.json").read_bytes())
    keys = reader.Keys(base64.b64decode(vectors["key"]), vectors["id"])
    equal(reader.valid_access_keys(ListedTarget(vectors["objects"]), keys), sorted(vectors["current"]))


def parity_record(span):
    """Returns the record of a span. The reader needs no parity, so this only checks the specification."""
    powers = [1]
    for _ in range(254):
        powers.append(powers[-1] << 1 ^ (0x11D if powers[-1] & 0x80 else 0))
    logarithm = {value: exponent for exponent, value in enumerate(powers)}

    def divide(row, divisor):
        quotients = [0] + [powers[(logarithm[byte] - logarithm[divisor]) % 255] for byte in range(1, 256)]
        return int.from_bytes(row.translate(bytes(quotients)), "little")

    blocks = reader.split(span, 4096)
    payload = span
    if len(blocks) > 6:
        width = -(-len(blocks) // 192) * 4096
        payload = b""
        for p in range(6):
            total = 0
            for r, row in enumerate(reader.split(span, width)):
                total ^= divide(row, (192 + p) ^ r)
            payload += total.to_bytes(width, "little")

    sums = b"".join(struct.pack("<I", reader.crc32c(block)) for block in [*blocks, *reader.split(payload, 4096)])
    return sums + payload + sums


def parity_file(name, length):
    content = bytes((i + i // 251 + i // 65521) % 256 for i in range(length))
    entry = hashlib.sha256(name.encode()).digest()[:16] + struct.pack("<QQq", length, 0, 1)
    table = b"cofferP1" + struct.pack("<I", 1) + entry + struct.pack("<I", 1)
    table += struct.pack("<I", reader.crc32c(table))
    return table + parity_record(content) + table


def check_parity():
    vectors = json.loads((SOURCE / "upstream/parity/testdata/vectors.json").read_text())
    for vector in vectors["files"]:
        file = parity_file(vectors["name"], vector["length"])
        equal(hashlib.sha256(file).hexdigest(), vector["sha256"])
        equal(file.hex(), vector.get("hex", file.hex()))


def main():
    check_folder("seal", check_seal)
    check_folder("backup/internal/store", check_document)
    check_folder("backup/snapshot", check_snapshot)
    check_folder("backup/internal/pack", lambda _, body: reader.decode_index(unhex(body)))
    check_folder("backup/tree", lambda _, body: reader.decode_node(unhex(body)))
    check_folder("backup/internal/chunk", check_chunker)
    check_keyring()
    check_sheets()
    check_layout()
    check_parity()
    check_versions()
    check_endpoint("vectors2.json")
    check_endpoint_additions(*check_endpoint("vectors3.json"))
    check_access_keys()

    if reader.problems:
        sys.exit(1)
    print("ok     the vectors of all five documents")


if __name__ == "__main__":
    main()
