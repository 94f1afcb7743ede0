# Uses the gateway like a Rails application, with the default settings of the AWS SDK for Ruby.
require "aws-sdk-s3"
require "net/http"

def check(got, want)
  raise "got #{got.inspect[0, 200]}, want #{want.inspect[0, 200]}" unless got == want
end

def send_request(request)
  response = Net::HTTP.start(request.uri.host, request.uri.port) { |http| http.request(request) }
  raise "#{response.code} #{response.body}" unless response.is_a?(Net::HTTPSuccess)
  response
end

s3 = Aws::S3::Client.new(endpoint: ENV.fetch("AWS_ENDPOINT_URL"))
bucket = Aws::S3::Resource.new(client: s3).create_bucket(bucket: "app")

dump = bucket.object("dump.sql.gz")
dump.put(body: "small", acl: "private", tagging: "kind=dump")
check dump.get.body.read, "small"

large = Random.bytes(11 << 20)
parts = bucket.object("12:00/parts")
parts.upload_stream { |stream| stream.binmode.write(large) }
bucket.object("copy").copy_from(parts, multipart_copy: true)
bucket.object("copy").download_file("copy")
check File.binread("copy"), large

photo = bucket.object("photo")
put = Net::HTTP::Put.new(URI(photo.presigned_url(:put, content_type: "image/png")), "Content-Type" => "image/png")
put.body = "by PUT"
send_request put
check send_request(Net::HTTP::Get.new(URI(photo.presigned_url(:get)))).body, "by PUT"

form = bucket.presigned_post(key: "forms/${filename}", acl: "private", success_action_status: "201",
                             metadata: { "original-filename" => "${filename}" })
post = Net::HTTP::Post.new(URI(form.url))
post.set_form(form.fields.to_a + [["file", "by form", { filename: "a.txt" }]], "multipart/form-data")
check send_request(post).code, "201"
check bucket.object("forms/a.txt").get.body.read, "by form"
check bucket.object("forms/a.txt").metadata, { "original-filename" => "a.txt" }

object = { bucket: "app", key: "dump.sql.gz" }
check s3.get_object_tagging(object).tag_set.map(&:to_h), [{ key: "kind", value: "dump" }]
s3.put_object_tagging(**object, tagging: { tag_set: [{ key: "city", value: "Bern" }] })
check s3.get_object_tagging(object).tag_set.map(&:value), ["Bern"]
dump.acl.put(acl: "private")
check dump.acl.grants.map { |grant| [grant.grantee.type, grant.permission] }, [%w[CanonicalUser FULL_CONTROL]]
check s3.get_object_attributes(**object, object_attributes: ["ObjectSize"]).object_size, 5

check bucket.objects.count, 5
bucket.delete!
puts "done"
