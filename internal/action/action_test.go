package action

import "testing"

func TestString(t *testing.T) {
	t.Setenv("SUDO_USER", "")
	for want, a := range map[string]Action{
		"coffer backup":                                BackUp,
		"coffer add PATH":                              AddFolder,
		`coffer add ~/My\ photos`:                      AddFolder.For("~/My photos").KeepSudo(),
		"sudo coffer target edit 'my bucket'":          EditTarget.For("my bucket").AsRoot(),
		"coffer forget 01234567 abcdef01":              Forget.For("0123456789", "abcdef0123"),
		"coffer restore /a --at ID --exact --from old": RestoreExact.For("/a").With(From("old")),
		"echo A  B":                                    Shell("echo A  B"),
	} {
		if got := a.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestIs(t *testing.T) {
	if !Restore.For("/a").AsRoot().Is(Restore) {
		t.Error("an argument has changed the action")
	}
	if Restore.With(To("/b")).Is(Restore) || RestoreExact.Is(Restore) {
		t.Error("a front end could ignore an option")
	}
}
