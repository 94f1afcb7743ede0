package proxy

import (
	"bytes"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
)

// shell runs client programs against a gateway.
type shell struct {
	t   testing.TB
	dir string
	env []string
}

func newShell(t testing.TB, g *testEndpoint) *shell {
	dir := t.TempDir()
	s := &shell{t: t, dir: dir}
	for _, v := range os.Environ() {
		name, _, _ := strings.Cut(v, "=")
		// Settings of this machine for proxies and certificates do not apply to loopback.
		if !strings.HasPrefix(name, "AWS_") && !strings.HasSuffix(strings.ToLower(name), "_proxy") {
			s.env = append(s.env, v)
		}
	}
	s.env = append(s.env, "HOME="+dir,
		"AWS_ACCESS_KEY_ID="+testAccess, "AWS_SECRET_ACCESS_KEY="+testSecret, "AWS_DEFAULT_REGION=us-east-1",
		"AWS_ENDPOINT_URL="+g.url, "AWS_EC2_METADATA_DISABLED=true", "AWS_PAGER=", "S3_ENDPOINT_URL="+g.url,
		"RCLONE_CONFIG_C_TYPE=s3", "RCLONE_CONFIG_C_PROVIDER=Other", "RCLONE_CONFIG_C_ACCESS_KEY_ID="+testAccess,
		"RCLONE_CONFIG_C_SECRET_ACCESS_KEY="+testSecret, "RCLONE_CONFIG_C_ENDPOINT="+g.url, "RCLONE_CONFIG_C_REGION=us-east-1",
		"RCLONE_CONFIG_C_UPLOAD_CUTOFF=10M", "RCLONE_CONFIG_C_CHUNK_SIZE=5M", "RCLONE_CONFIG_C_FORCE_PATH_STYLE=true",
		"RCLONE_LOG_LEVEL=INFO", "RCLONE_CONFIG="+filepath.Join(dir, "rclone.conf"), "RESTIC_PASSWORD=restic")
	if err := os.WriteFile(filepath.Join(dir, "rclone.conf"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return s
}

// run runs a command that must succeed and returns what it printed.
func (s *shell) run(name string, args ...string) string {
	s.t.Helper()
	out, err := s.try(name, args...)
	if err != nil {
		s.t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

func (s *shell) try(name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = s.dir, s.env
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	return out.String(), err
}

// TestBoto3: the Python SDK with its defaults, over HTTP and over TLS.
func TestBoto3(t *testing.T) {
	need.Programs(t, "python3", "/usr/lib/python3/dist-packages/boto3")
	t.Parallel()
	for _, tls := range []bool{false, true} {
		t.Run(map[bool]string{false: "http", true: "https"}[tls], func(t *testing.T) {
			t.Parallel()
			g := startEndpoint(t)
			if tls {
				g.restartTLS()
			}
			s := newShell(t, g)
			if tls {
				bundle := filepath.Join(s.dir, "ca.pem")
				cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: g.server.Certificate().Raw})
				if err := os.WriteFile(bundle, cert, 0o600); err != nil {
					t.Fatal(err)
				}
				s.env = append(s.env, "AWS_CA_BUNDLE="+bundle)
			}
			if err := os.WriteFile(filepath.Join(s.dir, "t.py"), []byte(boto3Script), 0o600); err != nil {
				t.Fatal(err)
			}
			if out := s.run("python3", "t.py"); !strings.HasSuffix(out, "done\n") {
				t.Errorf("got %s", out)
			}
		})
	}
}

const boto3Script = `
import boto3, botocore.config, io, os, urllib.request, urllib3, ssl
endpoint = os.environ['AWS_ENDPOINT_URL']  # Debian's boto3 does not read this variable
s3 = boto3.client('s3', endpoint_url=endpoint)
s3.create_bucket(Bucket='boto')
data = os.urandom(12 << 20)
s3.put_object(Bucket='boto', Key='a/b c', Body=b'small', Metadata={'k': 'v'})
s3.upload_fileobj(io.BytesIO(data), 'boto', 'large')
assert s3.get_object(Bucket='boto', Key='large')['Body'].read() == data
got = s3.get_object(Bucket='boto', Key='a/b c')
assert got['Body'].read() == b'small' and got['Metadata'] == {'k': 'v'}, got
for alg in ('CRC32', 'CRC32C', 'SHA1', 'SHA256', 'CRC64NVME'):
    try:
        s3.put_object(Bucket='boto', Key=alg, Body=data[:100000], ChecksumAlgorithm=alg)
    except Exception as e:
        if 'MissingDependency' in type(e).__name__ or 'AwsCrt' in str(e) or 'CRT' in str(e):
            continue
        raise
    assert s3.get_object(Bucket='boto', Key=alg, ChecksumMode='ENABLED')['Body'].read() == data[:100000]
s3.copy({'Bucket': 'boto', 'Key': 'large'}, 'boto', 'copy')
assert s3.get_object(Bucket='boto', Key='copy', Range='bytes=5-9')['Body'].read() == data[5:10]
url = boto3.client('s3', endpoint_url=endpoint, config=botocore.config.Config(signature_version='s3v4')).generate_presigned_url('get_object', Params={'Bucket': 'boto', 'Key': 'a/b c'})
context = ssl.create_default_context(cafile=os.environ.get('AWS_CA_BUNDLE')) if url.startswith('https') else None
assert urllib.request.urlopen(url, context=context).read() == b'small'
def send(method, url, body=None, **headers):
    return urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method), context=context)
odd = {'Bucket': 'boto', 'Key': 'ä +~(1)%&?.png'}
url = s3.generate_presigned_url('put_object', {**odd, 'ContentType': 'image/png', 'Metadata': {'k': 'v w'}})
assert 'AWSAccessKeyId=' in url, url
send('PUT', url, b'by PUT', **{'Content-Type': 'image/png'})
got = send('GET', s3.generate_presigned_url('get_object', {**odd, 'ResponseContentDisposition': 'attachment; filename="a b"'}))
assert got.read() == b'by PUT' and got.headers['x-amz-meta-k'] == 'v w' and 'a b' in got.headers['Content-Disposition'], got.headers
form = s3.generate_presigned_post('boto', 'forms/${filename}')
body, kind = urllib3.encode_multipart_formdata({**form['fields'], 'file': ('a.txt', b'by form')})
send('POST', form['url'], body, **{'Content-Type': kind})
assert s3.get_object(Bucket='boto', Key='forms/a.txt')['Body'].read() == b'by form'
try:
    s3.put_object(Bucket='boto', Key='large', Body=b'', IfNoneMatch='*')
    assert False, 'replaced'
except s3.exceptions.ClientError as e:
    assert e.response['Error']['Code'] == 'PreconditionFailed', e
keys = [o['Key'] for p in s3.get_paginator('list_objects_v2').paginate(Bucket='boto', PaginationConfig={'PageSize': 2}) for o in p['Contents']]
assert keys == sorted(keys) and 'a/b c' in keys, keys
out = s3.delete_objects(Bucket='boto', Delete={'Objects': [{'Key': k} for k in keys]})
assert len(out['Deleted']) == len(keys) and 'Errors' not in out, out
s3.delete_bucket(Bucket='boto')
print('done')
`
