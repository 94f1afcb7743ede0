package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// composeFile matches the example in docs/how-to/s3-gateway.md.
var composeFile = regexp.MustCompile("(?s)```yaml\n(# compose.yaml\n.*?)```")

// startDocker starts Docker in namespaces that end with the test, and lets all commands of m run there.
func (m *machine) startDocker() {
	m.T.Helper()
	docker := m.Start("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", `
ip link set lo up; mount -t tmpfs run /run; mkdir -p /etc/docker $XDG_RUNTIME_DIR; mount -t tmpfs etc /etc/docker
dockerd --data-root $HOME/docker --storage-driver vfs --iptables=false --default-ulimit nofile=1024 & wait`)
	m.T.Cleanup(docker.Kill)
	docker.WaitUntil("Docker", func() bool { return strings.Contains(docker.Log(), "API listen on") })

	first := strings.TrimSpace(m.Must("pgrep", "--parent", strconv.Itoa(docker.Cmd.Process.Pid)))
	m.Wrapper = []string{"nsenter", "--target", first, "--net", "--mount", "--pid", "--wdns=" + m.Home}
}

// waitUntilHealthy waits until a container passes its health check.
func (m *machine) waitUntilHealthy(container string) {
	m.T.Helper()
	m.WaitForOutput(0, "is healthy", "docker", "inspect", "-f", "is {{.State.Health.Status}}", container)
}

// TestComposeLosesContainer runs the image with the compose.yaml of the guide. It loses the container with its volume,
// and later also the disk of the objects. Each time, the paper key brings the objects back.
func TestComposeLosesContainer(t *testing.T) {
	need.Programs(t, "docker", "docker-compose")
	t.Parallel()
	image := filepath.Join(packages(t), "coffer_image_"+runtime.GOARCH+".tar")
	guide, err := os.ReadFile("../../docs/how-to/s3-gateway.md")
	must(t, err)

	m := newMachine(t, "COMPOSE_PROJECT_NAME=shop")
	m.Write("compose.yaml", strings.ReplaceAll(composeFile.FindStringSubmatch(string(guide))[1], "/mnt/", m.Home+"/"))
	m.startDocker()
	m.Sh("docker load <" + image)
	m.WaitForOutput(2, "only inside this container", "docker", "run", "--rm",
		"-e", "COFFER_TARGETS=/tmp", "-e", "COFFER_BUCKET=photos", "-e", "COFFER_SECRET_KEY=0123456789", "coffer")

	const secret = "canary-secret-of-the-program"
	m.Write(".env", "S3_SECRET="+secret+"\n")
	m.Sh("docker run --rm --log-driver none coffer coffer container key >paper.key")

	// The requests come through the published port, so the gateway sees another machine.
	const url = "http://127.0.0.1:9421/photos/"
	s3 := func(args ...string) []string {
		return append([]string{"-fsS", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "photos:" + secret,
			"-H", "x-amz-content-sha256:UNSIGNED-PAYLOAD"}, args...)
	}
	const coffer = "docker-compose exec -T coffer coffer "
	start := func() {
		t.Helper()
		m.Sh("docker-compose up -d")
		m.WaitForOutput(0, "works", "sh", "-c", coffer+"status | grep S3")
		m.WaitForOutput(0, "<ListBucketResult", "curl", s3(url)...)
	}
	lose := func() {
		t.Helper()
		log := m.Sh("docker-compose logs; docker-compose kill; docker-compose down --volumes")
		paper := strings.Split(m.Read("paper.key"), "\n")[1]
		if strings.Contains(log, secret) || strings.Contains(log, paper) {
			t.Error("the log of the container shows a secret")
		}
		if left := m.Sh("docker ps -aq; docker volume ls -q"); left != "" {
			t.Fatalf("containers or volumes are left: %s", left)
		}
	}
	video := random(3 << 20)
	wantObjects := func(want map[string]string) {
		t.Helper()
		for key, content := range want {
			if got := m.Must("curl", s3(url+key)...); got != content {
				t.Errorf("%s has %d bytes (%.20q), want %d", key, len(got), got, len(content))
			}
		}
		if listing := m.Must("curl", s3(url)...); strings.Count(listing, "<Key>") != len(want) {
			t.Errorf("the bucket contains other objects: %s", listing)
		}
	}

	m.Sh("mkdir -p disk1/coffer disk2/coffer")
	m.WaitForOutput(1, "--empty /objects --empty /backup", "docker-compose", "run", "--rm", "-T", "coffer")
	m.Sh("docker-compose run --rm -T coffer coffer container --empty /objects --empty /backup")
	start()
	m.Write("film", video)
	m.Must("curl", s3("-T", "film", url+"film")...)
	m.Must("curl", s3("-X", "PUT", "-d", "a kitten", url+"cat")...)
	m.WaitForOutput(0, "✓", "sh", "-c", coffer+"backup")
	m.waitUntilHealthy("shop_coffer_1")

	// No backup has these changes.
	m.Must("curl", s3("-X", "PUT", "-d", "a cat", url+"cat")...)
	m.Must("curl", s3("-X", "PUT", "-d", "a dog", url+"dog")...)
	m.Must("curl", s3("-X", "DELETE", url+"dog")...)
	lose()
	start()
	objects := map[string]string{"film": video, "cat": "a cat"}
	wantObjects(objects)

	// Kubernetes' fsGroup changes the permissions like this before each start.
	m.Sh(coffer + "backup; docker-compose stop; chmod -R g+rwX docker/volumes/shop_state/_data")
	start()
	wantObjects(objects)

	lose()
	m.Sh("rm -r disk1/coffer; mkdir disk1/coffer")
	m.WaitForOutput(1, "Mount the disk", "docker-compose", "run", "--rm", "-T", "coffer")
	m.Sh("docker-compose run --rm -T coffer coffer container --empty /objects")
	m.Sh("docker-compose up -d")
	m.WaitForOutput(0, "works", "sh", "-c", coffer+"status | grep S3")
	m.Sh(coffer + "restore /s3/photos")
	wantObjects(objects)
}

// composeBlock matches the commands in docs/how-to/containers.md. Unlike a [shellBlock], they need Docker.
var composeBlock = regexp.MustCompile("(?s)```bash\n(.*?)```")

// composeHelpers lets the guide's commands use Debian's Compose. It also waits for the vault servers, which start sooner than
// a reader could type.
const composeHelpers = `
docker() {
	if [[ $1 != compose ]]; then
		command docker "$@"
	elif [[ $* == *"coffer-vault up" ]]; then
		timeout 120 sh -c 'until docker-compose "$@"; do sleep 1; done' "$@"
	else
		docker-compose "${@:2}"
	fi
}
`

// TestComposeGuide follows docs/how-to/containers.md with the files in configs/compose. The card and the password bring back a
// file and an object, and the real server keeps its keys when its container is replaced.
func TestComposeGuide(t *testing.T) {
	need.Programs(t, "docker", "docker-compose")
	t.Parallel()
	testuser.Program(t, "minio")
	guide, err := os.ReadFile("../../docs/how-to/containers.md")
	must(t, err)
	top, err := filepath.Abs("../..")
	must(t, err)

	m := newMachine(t, "COMPOSE_HTTP_TIMEOUT=600")
	m.Sh("mkdir clone; ln -s " + top + "/{.cache,configs} clone; ln -s " + packages(t) + " clone/dist")
	m.startDocker()
	script := composeHelpers + "cd clone\n"
	for _, block := range composeBlock.FindAllSubmatch(guide, -1) {
		script += string(block[1])
	}
	story := regexp.MustCompile(`(?s)9 tries left.*exit status 12\n.*"guesses":1}.*✓ Your files are back.*Dear Anna,\n.*a cat$`)
	if out := m.Sh("exec 2>&1\n" + script); !story.MatchString(out) {
		t.Fatalf("the guide's commands print\n%s", out)
	}

	// The S3 gateway is not ready without its target.
	m.waitUntilHealthy("coffer-trial_vault-1_1")
	m.waitUntilHealthy("coffer-trial_coffer_1")
	m.Must("docker", "stop", "coffer-trial_storage_1")
	m.WaitForOutput(1, "/-/ready answers 503", "docker", "exec", "coffer-trial_coffer_1", "coffer", "container", "probe")
	m.Must("docker", "start", "coffer-trial_storage_1")

	// The request comes from another address, and has the host name that another container would use.
	scrape := []string{"-fsS", "-H", "Host: coffer:9422", "http://127.0.0.1:9422/metrics"}
	m.WaitForOutput(0, "coffer_verdict 0", "curl", scrape...)
	metrics := m.Must("curl", scrape...)
	if !strings.Contains(metrics, "coffer_target_used_bytes{") || strings.Contains(metrics, "coffer_target_free_bytes") {
		t.Errorf("a bucket must have a size, and no free space:\n%s", metrics)
	}

	// When the host shuts down, the service exits with status 0. Docker must start it again nevertheless.
	m.Sh(`pid=$(docker inspect -f '{{.State.Pid}}' coffer-trial_coffer_1); ((pid > 0)); kill $pid; tail --pid $pid -f /dev/null`)
	m.WaitForOutput(0, "coffer_verdict 0", "curl", scrape...)

	// One of several servers cannot be retired while the vault needs it.
	m.WaitForOutput(1, "still uses this server", "sh", "-c", "cd coffer-trial; docker-compose run --rm -T vault-1 coffer-vault down --yes")
	m.Sh("cd coffer-trial; docker-compose kill")

	m.SetUp(m.Path("disk"))
	m.Write("password", "walrus pelican lantern otter zebra")
	m.Sh(composeHelpers + `
		cp clone/configs/compose/vault/compose.yaml .
		echo VAULT_ADDRESS=127.0.0.1 >.env
		docker compose up -d
		docker compose exec -T vault coffer-vault up | tail -n 1 | coffer friends join --password-file password
		docker compose down
		chmod -R g+rwX docker/volumes/*_keys/_data # as Kubernetes' fsGroup does
		docker compose up -d`)
	m.WaitForOutput(0, "Correct", "coffer", "password", "--try", "--password-file", "password")
	m.waitUntilHealthy(strings.TrimSpace(m.Must("docker-compose", "ps", "-q")))

	retired := m.Sh("docker-compose run --rm -T vault coffer-vault down --yes && docker-compose down --volumes")
	if !strings.Contains(retired, "Its keys are destroyed") {
		t.Errorf("retiring the server prints\n%s", retired)
	}
}
