#!/usr/bin/env python3
"""Makes and examines test data. "samples.py FUNCTION ARGUMENT..." calls one of the functions in COMMANDS."""

import hashlib
import os
import pathlib
import socket
import stat
import sys

import reader


def write(path, content):
    with open(path, "wb") as file:
        file.write(content)


def files(folder):
    """Creates a folder with each kind of entry. It needs root. A backup of it is small."""
    os.mkdir(folder)
    os.chdir(folder)
    for path in "big", "empty", "a/b/c":
        os.makedirs(path)

    write("large", b"".join(b"block %09d\n" % i * 1000 for i in range(270)))
    write("noise", os.urandom(70_000))
    write("text", b"compressible\n" * 3000)
    write("nothing", b"")
    write("looks like an empty directory", b"\1\0\0")
    write(b"a/b/c/\xff\n\xc3\xa4", b"odd name")

    # This directory needs several leaves.
    for i in range(3000):
        write(f"big/{i:0200}", b"%d" % (i % 50))

    # This file has so many chunks that their ids are stored indirectly.
    with open("holes", "wb") as file:
        for i in range(1, 8300):
            file.seek(i * 8192)
            file.write(b"%04d" % (i % 7) * 1024)
        file.truncate(8400 * 8192)
    with open("only a hole", "wb") as file:
        file.truncate(1 << 22)

    os.link("text", "a/hard")
    os.symlink("../text", "a/soft")
    os.symlink(b"/no\xfe", "dangling")
    os.link("dangling", "a/dangling", follow_symlinks=False)
    os.mkfifo("fifo")
    os.mknod("null", stat.S_IFCHR | 0o600, os.makedev(1, 3))

    for path in "text", "a":
        os.setxattr(path, "user.b", b"\0\xff")
        os.setxattr(path, "user.a", b"")
    os.chown("text", 1234, 5678)
    os.chmod("text", 0o4750)
    os.chmod("a/b", 0o1777)
    os.utime("nothing", ns=(0, -1234567890123456789))


def describe(folder):
    """Prints the attributes and the content of everything in a folder."""
    os.chdir(folder)
    paths = [os.path.join(parent, name) for parent, folders, others in os.walk(b".") for name in folders + others]
    first_names = {}

    for path in [b"."] + sorted(paths):
        info = os.lstat(path)
        facts = [oct(info.st_mode), info.st_uid, info.st_gid, info.st_mtime_ns, info.st_rdev]
        facts.append(first_names.setdefault(info.st_ino, path))
        for name in sorted(os.listxattr(path, follow_symlinks=False)):
            facts += [name, os.getxattr(path, name, follow_symlinks=False)]

        if stat.S_ISLNK(info.st_mode):
            facts.append(os.readlink(path))
        if stat.S_ISREG(info.st_mode):
            is_sparse = info.st_blocks * 512 < info.st_size * 0.8
            with open(path, "rb") as file:
                facts += [is_sparse, hashlib.sha256(file.read()).hexdigest()]
        print(path, *facts)


def coverage(folder, key_file):
    """Fails unless the target has both ciphers, and its first backup has the rare forms that files() aims at."""
    target, _, repositories = reader.load(folder, key_file)
    suites = {target.get(name)[0][9] for name in target.find(r"(repo/\w+/packs/../\w{32})")}
    reader.require(suites == {1, 2}, "only one cipher was used")

    _, _, fields, repository = reader.all_snapshots(repositories)[0]
    top = {entry.name: entry for entry in repository.entries(reader.root_entry(fields).id)}
    reader.require(top[b"holes"].flags & reader.INDIRECT, "no file is indirect")
    reader.require(len(top[b"large"].ids) > 1, "no file was cut")
    reader.require(repository.chunk(top[b"big"].id)[1] == reader.BRANCH, "no directory has a branch")


def upload_parts(client, bucket, key):
    """Uploads an object in two parts. Another upload of the key begins later, and ends earlier."""
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
    client.put_object(Bucket=bucket, Key=key, Body=b"in between")

    parts = []
    for number, content in (1, os.urandom(5 << 20)), (3, b"the end"):
        answer = client.upload_part(**upload, PartNumber=number, Body=content)
        parts.append({"PartNumber": number, "ETag": answer["ETag"]})
    client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def objects(url, expected):
    """Fills an S3 gateway. Writes all versions that it then serves to the folder expected, as reader.py would."""
    import boto3

    client = boto3.client("s3", endpoint_url=url)
    client.create_bucket(Bucket="plain")
    for key in "a", "a/b c/ä", ".hidden", "x" * 100, "y" * 300:
        client.put_object(Bucket="plain", Key=key, Body=os.urandom(70_000))
    client.put_object(Bucket="plain", Key="empty/", Body=b"")
    client.put_object(Bucket="plain", Key="a", Body=b"again")
    client.copy_object(Bucket="plain", Key="copy", CopySource="plain/a")

    client.create_bucket(Bucket="versions")
    client.put_object(Bucket="versions", Key="v", Body=b"null version")
    client.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    upload_parts(client, "versions", "parts")
    for key in "v", "v", "gone", "copy":
        client.put_object(Bucket="versions", Key=key, Body=os.urandom(10))
    client.delete_object(Bucket="versions", Key="gone")

    # The footer of the copy has an old generation. The tags give an old version a new file.
    client.copy_object(Bucket="versions", Key="copy", CopySource="versions/parts")
    tags = {"TagSet": [{"Key": "a", "Value": "b"}]}
    client.put_object_tagging(Bucket="versions", Key="v", VersionId="null", Tagging=tags)

    # A large object gets an attribute file instead.
    client.put_object_tagging(Bucket="versions", Key="parts", Tagging=tags)

    for bucket, count in ("plain", 7), ("versions", 8):
        os.makedirs(f"{expected}/{bucket}")
        versions = client.list_object_versions(Bucket=bucket)["Versions"]
        reader.require(len(versions) == count, f"{bucket} has {len(versions)} versions")
        for version in versions:
            body = client.get_object(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"])["Body"]
            suffix = "" if version["IsLatest"] else "@" + version["VersionId"]
            write(f"{expected}/{bucket}/{reader.file_name(version['Key'].encode())}{suffix}", body.read())


def flip(offset, *paths):
    """Flips one bit in each file. A negative offset counts from the end."""
    for path in paths:
        content = bytearray(pathlib.Path(path).read_bytes())
        content[int(offset)] ^= 2
        write(path, content)


def port():
    """Prints a free port."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        print(server.getsockname()[1])


COMMANDS = {function.__name__: function for function in (files, describe, coverage, objects, flip, port)}

if __name__ == "__main__":
    COMMANDS[sys.argv[1]](*sys.argv[2:])
