package apps

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestRowsAreNotReplaced(t *testing.T) {
	const rows = "COPY t (a) FROM stdin;\nold\n\\.\n"
	var got strings.Builder
	err := replaceStatements(&got, strings.NewReader("old\n"+rows+"old\nend"), map[string]string{"old\n": "new\n"})
	if err != nil || got.String() != "new\n"+rows+"new\nend" {
		t.Errorf("%q, %v", &got, err)
	}
}

func TestFunctionsAreNotChanged(t *testing.T) {
	const role = "CREATE ROLE shop;\n"
	const database = "\\connect shop\nCREATE FUNCTION f() RETURNS void AS $$\n" + role + "$$;\n" + earthdistance
	var got strings.Builder
	err := replaceStatements(&got, strings.NewReader(role+database+"\n"), map[string]string{role: "\n"})
	if err != nil || got.String() != "\n"+database+" SET search_path = public;\n" {
		t.Errorf("%q, %v", &got, err)
	}
}

func TestTruncatedDumpIsNotLoaded(t *testing.T) {
	dump := strings.NewReader("-- MariaDB dump 10\nDROP TABLE a;\n")
	err := Server{Kind: &Kind{client: "false"}}.Load(t.Context(), io.NewSectionReader(dump, 0, dump.Size()))
	if err == nil || errors.Is(err, ErrPartlyLoaded) {
		t.Error(err)
	}
}

func TestClientLineHasNoPassword(t *testing.T) {
	if line := (Server{Kind: kinds[0], env: "PGPASSWORD=secret "}).ClientLine(); strings.Contains(line, "secret") {
		t.Error(line)
	}
}
