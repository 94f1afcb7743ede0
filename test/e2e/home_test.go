//go:build exhaustive

package e2e

import (
	"cmp"
	"strings"
	"testing"

	"coffer"
	"coffer/test/testuser"
)

// TestProjectHomeAddress gives a copy of the project a home, unless it has one, and builds the copy. The flags are those of
// testuser.Program, so the libraries are not compiled again.
func TestProjectHomeAddress(t *testing.T) {
	t.Parallel()
	m := testuser.New(t)

	// The address is in two parts, because no file of the copy may repeat it.
	address := cmp.Or(coffer.Address, "https://"+"home.test/backups")
	testuser.Build(t, "test/home", "address="+address+" home="+m.Path(".")+`
		mkdir "$home/copy"
		git ls-files -z --cached --others --exclude-standard | xargs -0 cp -P --parents -t "$home/copy"
		cd "$home/copy"
		git init -q
		git add -A
		if [ "$(go list -m)" = coffer ]; then
			tools/home.sh code.test/anna/backups "$address"
			test "$(go list -m)" = code.test/anna/backups
		fi

		export GOFLAGS='-trimpath -buildvcs=false' CGO_ENABLED=0
		for system in linux darwin windows; do
			CGO_ENABLED=1 GOOS=$system go list -deps -test -tags exhaustive,kernel ./... >/dev/null
		done
		CGO_ENABLED=1 go test -vet=off -timeout 1h -tags lint,pebblegozstd . ./test/lint
		if grep -E '[ []coffer/' .golangci.yml; then exit 1; fi
		go build -ldflags='-s -w' -o "$home/moved" ./cmd/coffer`)

	m.Sh(`mkdir docs disk; ./moved setup --yes --folder "$PWD/docs" --target "$PWD/disk" --paper-key paper.key`)
	for _, file := range []string{"copy/README.md", "disk/READ ME.txt"} {
		if !strings.Contains(m.Read(file), address) {
			t.Errorf("%s lacks the address", file)
		}
	}
}
