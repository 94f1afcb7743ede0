package e2e

import (
	"os"
	"strings"
	"testing"

	"coffer/test/need"
)

// TestDockerProject backs up a project in containers. The program docker talks to podman. The image contains little
// more than users, because each container gets the /usr of this machine.
func TestDockerProject(t *testing.T) {
	need.Programs(t, "docker", "podman")
	m := newServerMachine(t)
	run, err := os.MkdirTemp("", "podman") // podman limits the length of this path
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(run) })
	m.Env = append(m.Env, "CONTAINERS_CONF="+m.Path("containers.conf"), "DOCKER_HOST=unix://"+run+"/socket")
	m.Sh(`cat >containers.conf <<END
[containers]
cgroups = "disabled"
seccomp_profile = "unconfined"
default_ulimits = ["nofile=1024:1024", "nproc=10000:10000"]
volumes = ["/usr:/usr:ro"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
END
mkdir -p image/{usr,etc,tmp,var/tmp,run/postgresql,run/mysqld} shop/postgres uploads theme
chmod 1777 image/{tmp,var/tmp,run/*}; ln -s usr/{bin,sbin,lib,lib64} image; ln -s ../run image/var; cp -a /etc/{passwd,group,alternatives,ld.so.cache} image/etc
chown postgres shop/postgres; touch shop/compose.yaml uploads/photo`)
	// The namespaces end all containers and mounts together with the test.
	m.Start("bash", "-c", "exec unshare --mount --pid --fork --kill-child --mount-proc sh -c 'umount /sys/fs/cgroup/unified; exec podman --root $HOME/podman --runroot "+
		run+"/run --tmpdir "+run+"/tmp --storage-driver vfs system service --time 0 $DOCKER_HOST'")
	m.waitFor("docker ps")
	const start = "docker run -d --network none -l com.docker.compose.project=shop -l com.docker.compose.project.working_dir=$HOME/shop "
	postgres := func() {
		m.Sh(start + `--name shop_db --user postgres -e POSTGRES_USER=owner -v $HOME/shop/postgres:/data app \
			sh -c 'PATH=$PATH:$(echo /usr/lib/postgresql/*/bin); initdb -D /data -U owner --no-sync && exec postgres -D /data -c listen_addresses= -c fsync=off'`)
		m.waitFor("docker exec shop_db psql -U owner -l")
	}
	m.Sh("tar -C image -c . | docker import - app")
	m.Sh(start + "--name shop_web -v $HOME/uploads:/uploads -v $HOME/theme:/theme:ro -v cache:/cache -v /etc/ssl:/ssl -v $HOME/shop:/shop app sleep 600")
	postgres()
	m.Sh("docker exec -i shop_db psql -U owner -d postgres <<'END'\n" + postgresShop + "\nEND")

	got := m.wantOutput("coffer add shop", "~/shop will be backed up from now on.", "~/shop/postgres is a PostgreSQL server", "shop also stores files in ~/uploads (0 B)", "volumes/cache/_data")
	if strings.Count(got, "✓") != 4 || strings.Contains(got, "!") {
		t.Errorf("coffer add prints\n%s", got)
	}
	// MariaDB needs the password in the environment of its container
	m.Sh(start + `--name shop_maria --user mysql -e MARIADB_ROOT_PASSWORD=secret -v $(install -d -o mysql shop/maria; echo $HOME/shop/maria):/data app \
		sh -c 'mariadb-install-db --datadir=/data --auth-root-authentication-method=normal && exec mariadbd --datadir=/data --skip-networking'`)
	m.waitFor(`docker exec shop_maria mariadb -u root -e "` + mariadbShop + ` set password = password('secret')"`)
	m.wantOutput("coffer add shop", "~/shop/maria is a MariaDB server. Copies of its files may not work, so coffer saves a dump")
	m.Sh("coffer backup shop/maria.sql")
	m.Sh("coffer backup shop/postgres.sql; coffer backup")
	if got, err := m.restoreTest(); err != nil || !strings.Contains(got, "An empty PostgreSQL server loaded 2 tables") || strings.Contains(got, "not loaded") {
		t.Errorf("restore test: %s, %v", got, err)
	}

	m.Sh("docker rm -f shop_db; rm -r shop uploads")
	if got, err := m.restoreTest(); err != nil || !strings.Contains(got, "~/shop/postgres.sql was not loaded: ") {
		t.Errorf("restore test without the container: %s, %v", got, err)
	}
	load := loadLine(m.wantOutput(`coffer restore shop uploads --at "$(date -d '1 min' '+%F %H:%M')"; ls uploads/photo; install -d -o postgres shop/postgres`, "Start only shop_db, then:"))
	postgres()
	m.Sh(load + " --yes")
	m.wantOutput("docker exec shop_db psql -U owner -Atc 'select count(*) from a' shop", "20000")
}

// TestContainerUsesEndpoint: a program in a network of Docker stores an object. The service starts before Docker.
func TestContainerUsesEndpoint(t *testing.T) {
	need.Programs(t, "docker")
	m := newMachine(t)
	m.SetUp(t.TempDir())
	m.WaitForOutput(0, "http://host.docker.internal:9421", "coffer", "s3", "on", "--containers")
	// The namespaces keep Docker's networks and files away from this machine, and end all processes.
	m.Must("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "timeout", "300", "bash", "-ec", `
ip link set lo up; mount -t tmpfs run /run; mkdir -p /etc/docker; mount -t tmpfs etc /etc/docker
cofferd 2>service.log &
until curl -s 127.0.0.1:9421; do sleep 0.2; done
dockerd --data-root $HOME/docker --storage-driver vfs --iptables=false 2>docker.log &
until docker network create shop; do sleep 0.5; done
mkdir -p image/usr; ln -s usr/{bin,lib,lib64} image; tar -C image -c . | docker import - app
eval "$(coffer s3 env)"
s3="curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
$s3 -X PUT $AWS_ENDPOINT_URL/shop
docker run --rm --ulimit nofile=1024 -v /usr:/usr:ro --network shop --add-host host.docker.internal:host-gateway app \
	$s3 -X PUT -d milk http://host.docker.internal:9421/shop/list
$s3 $AWS_ENDPOINT_URL/shop/list >list`)
	if got := m.Read("list"); got != "milk" {
		t.Errorf("the object contains %q", got)
	}
}
