// Uses the gateway like a web application, with the default settings of the AWS SDK for JavaScript.
const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const fs = require("node:fs");
const { S3, GetObjectCommand, PutObjectCommand, UploadPartCommand } = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const s3 = new S3();
const Bucket = "app";
const large = crypto.randomBytes(11 << 20);

async function contains(Key, want) {
  const object = await s3.getObject({ Bucket, Key });
  assert.ok(Buffer.from(await object.Body.transformToByteArray()).equals(Buffer.from(want)), Key);
}

async function send(url, options) {
  const response = await fetch(url, options);
  assert.ok(response.ok, `${response.status} ${await response.clone().text()}`);
  return response;
}

async function uploads() {
  await s3.putObject({ Bucket, Key: "dump.sql.gz", Body: "small", ACL: "private", Tagging: "kind=dump" });
  await contains("dump.sql.gz", "small");
  await s3.putObject({ Bucket, Key: "empty.txt", Body: "" });
  await contains("empty.txt", "");

  fs.writeFileSync("large", large);
  await s3.putObject({ Bucket, Key: "12:00/stream", Body: fs.createReadStream("large") });
  await contains("12:00/stream", large);
  await new Upload({ client: s3, params: { Bucket, Key: "parts", Body: fs.createReadStream("large") } }).done();
  await s3.copyObject({ Bucket, Key: "copy", CopySource: "app/parts" });
  await contains("copy", large);
}

async function presigned() {
  const put = await getSignedUrl(s3, new PutObjectCommand({ Bucket, Key: "photo", Metadata: { owner: "anna" } }));
  await send(put, { method: "PUT", body: "by PUT" });
  const get = await send(await getSignedUrl(s3, new GetObjectCommand({ Bucket, Key: "photo" })));
  assert.equal(await get.text(), "by PUT");
  assert.equal(get.headers.get("x-amz-meta-owner"), "anna");

  const { UploadId } = await s3.createMultipartUpload({ Bucket, Key: "video" });
  const url = await getSignedUrl(s3, new UploadPartCommand({ Bucket, Key: "video", UploadId, PartNumber: 1 }));
  const part = await send(url, { method: "PUT", body: "by parts" });
  const Parts = [{ PartNumber: 1, ETag: part.headers.get("etag") }];
  await s3.completeMultipartUpload({ Bucket, Key: "video", UploadId, MultipartUpload: { Parts } });
  await contains("video", "by parts");

  const Conditions = [["content-length-range", 1, 99]];
  const post = await createPresignedPost(s3, { Bucket, Key: "forms/${filename}", Conditions });
  const form = new FormData();
  Object.entries(post.fields).forEach(([name, value]) => form.append(name, value));
  form.append("file", new Blob(["by form"]), "a.txt");
  await send(post.url, { method: "POST", body: form });
  await contains("forms/a.txt", "by form");
}

async function attributes() {
  const object = { Bucket, Key: "dump.sql.gz" };
  assert.deepEqual((await s3.getObjectTagging(object)).TagSet, [{ Key: "kind", Value: "dump" }]);
  const TagSet = [{ Key: "city", Value: "Zürich" }];
  await s3.putObjectTagging({ ...object, Tagging: { TagSet } });
  assert.deepEqual((await s3.getObjectTagging(object)).TagSet, TagSet);

  await s3.putObjectAcl({ ...object, ACL: "private" });
  assert.equal((await s3.getObjectAcl(object)).Grants[0].Permission, "FULL_CONTROL");
  const got = await s3.getObjectAttributes({ Bucket, Key: "parts", ObjectAttributes: ["ObjectSize", "ObjectParts"] });
  assert.deepEqual([got.ObjectSize, got.ObjectParts.TotalPartsCount], [large.length, 3]);
}

async function main() {
  await s3.createBucket({ Bucket });
  await uploads();
  await presigned();
  await attributes();

  const { Contents } = await s3.listObjectsV2({ Bucket });
  assert.equal(Contents.length, 8);
  await s3.deleteObjects({ Bucket, Delete: { Objects: Contents.map(({ Key }) => ({ Key })) } });
  await s3.deleteBucket({ Bucket });
  console.log("done");
}

main();
