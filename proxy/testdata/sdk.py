"""Uses the gateway like a Django application, with the default settings of boto3."""

import io
import os
import urllib.request

import boto3
import urllib3


def read(key):
    return s3.get_object(Bucket="app", Key=key)["Body"].read()


def send(method, url, body=None, content_type="image/png"):
    request = urllib.request.Request(url, body, {"Content-Type": content_type}, method=method)
    return urllib.request.urlopen(request).read()


s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
s3.create_bucket(Bucket="app", CreateBucketConfiguration={"LocationConstraint": s3.meta.region_name})

dump = {"Bucket": "app", "Key": "dump.sql.gz"}
s3.put_object(**dump, Body=b"small", ACL="private", Tagging="kind=dump")
assert read("dump.sql.gz") == b"small"

large = os.urandom(11 << 20)
s3.upload_fileobj(io.BytesIO(large), "app", "12:00/parts", ExtraArgs={"Tagging": "kind=large"})
assert read("12:00/parts") == large
assert s3.get_object_tagging(Bucket="app", Key="12:00/parts")["TagSet"] == [{"Key": "kind", "Value": "large"}]

photo = {"Bucket": "app", "Key": "photo"}
send("PUT", s3.generate_presigned_url("put_object", photo), b"by PUT")
assert send("GET", s3.generate_presigned_url("get_object", photo)) == b"by PUT"

form = s3.generate_presigned_post("app", "forms/${filename}")
send("POST", form["url"], *urllib3.encode_multipart_formdata({**form["fields"], "file": ("a.txt", b"by form")}))
assert read("forms/a.txt") == b"by form"

tags = [{"Key": "city", "Value": "Zürich"}]
s3.put_object_tagging(**dump, Tagging={"TagSet": tags})
assert s3.get_object_tagging(**dump)["TagSet"] == tags
s3.delete_object_tagging(**dump)
assert s3.get_object_tagging(**dump)["TagSet"] == []

acl = s3.get_object_acl(**dump)
s3.put_object_acl(**dump, AccessControlPolicy={"Owner": acl["Owner"], "Grants": acl["Grants"]})
assert s3.get_bucket_cors(Bucket="app")["CORSRules"][0]["AllowedOrigins"] == ["*"]
attributes = s3.get_object_attributes(Bucket="app", Key="12:00/parts", ObjectAttributes=["ObjectParts", "Checksum"])
assert attributes["ObjectParts"]["TotalPartsCount"] == 2, attributes

keys = [{"Key": entry["Key"]} for entry in s3.list_objects_v2(Bucket="app")["Contents"]]
assert len(keys) == 4, keys
s3.delete_objects(Bucket="app", Delete={"Objects": keys})
s3.delete_bucket(Bucket="app")
print("done")
