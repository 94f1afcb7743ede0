package human

import (
	"math"
	"os/exec"
	"testing"
	"time"
)

func TestSize(t *testing.T) {
	for n, want := range map[int64]string{
		-1: "0 B", 0: "0 B", 7: "7 B", 999: "999 B", 1000: "1.0 kB", 1536: "1.5 kB", 23_400_000: "23 MB", 4_000_000_000: "4.0 GB", math.MaxInt64: "9.2 EB",
	} {
		if got := Size(n); got != want {
			t.Errorf("%d bytes: got %q, want %q", n, got, want)
		}
	}
}

func TestRoughly(t *testing.T) {
	for d, want := range map[time.Duration]string{
		time.Second: "less than a minute", 119 * time.Second: "1 minute", 47 * time.Hour: "47 hours", 7 * 24 * time.Hour: "7 days",
	} {
		if got := Roughly(d); got != want {
			t.Errorf("%v: got %q, want %q", d, got, want)
		}
	}
}

func TestWhen(t *testing.T) {
	now := time.Date(2026, 12, 20, 19, 35, 0, 0, time.Local) // a Sunday
	for _, c := range []struct {
		t         time.Time
		when, ago string
	}{
		{now.Add(-20 * time.Second), "today 19:34", "just now"},
		{now.Add(-2 * time.Minute), "today 19:33", "2 minutes ago"},
		{time.Date(2026, 12, 20, 0, 0, 0, 0, time.Local), "today 00:00", "today 00:00"},
		{time.Date(2026, 12, 19, 23, 59, 0, 0, time.Local), "yesterday 23:59", "yesterday 23:59"},
		{time.Date(2026, 12, 14, 0, 0, 0, 0, time.Local), "Monday 00:00", "Monday 00:00"},
		{time.Date(2026, 12, 13, 23, 59, 0, 0, time.Local), "13 December 23:59", "13 December 23:59"},
		{time.Date(2025, 12, 31, 12, 0, 0, 0, time.Local), "31 December 2025", "31 December 2025"},
		{now.Add(2 * time.Hour), "today 21:35", "today 21:35"},
		{now.Add(48 * time.Hour), "22 December 19:35", "22 December 19:35"},
	} {
		if when, ago := When(c.t, now), Ago(c.t, now); when != c.when || ago != c.ago {
			t.Errorf("%v: %q and %q, want %q and %q", c.t, when, ago, c.when, c.ago)
		}
	}
	if today, later := Until(now.Add(time.Hour), now), Until(now.Add(48*time.Hour), now); today != "20:35" || later != "22 December 19:35" {
		t.Errorf("got %q and %q", today, later)
	}
}

func TestShellWord(t *testing.T) {
	for s, want := range map[string]string{
		"/home/anna/a-b_c.1": "/home/anna/a-b_c.1", "My Passport": "'My Passport'", "it's": `'it'\''s'`, "$HOME": "'$HOME'", "*.o": "'*.o'", "~": "'~'", "": "''",
	} {
		if got := ShellWord(s); got != want {
			t.Errorf("%q: got %s, want %s", s, got, want)
		}
	}
}

func TestShellPath(t *testing.T) {
	t.Setenv("HOME", "/root")
	for sudoUser, want := range map[string]string{"": `~/a\ b$'\n'c`, "anna": `/root/a\ b$'\n'c`} {
		t.Setenv("SUDO_USER", sudoUser)
		if got := ShellPath("~/a b\nc"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestPastedArgumentKeepsItsValue(t *testing.T) {
	for _, name := range []string{"a\nb", "a\tb", "\x1b[2J", "\xff", "\u202e", "~root", "$(id) 'é' `id`;"} {
		for _, quoted := range []string{ShellPath(name), ShellArg(name)} {
			got, err := exec.Command("bash", "-c", "printf %s "+Line(quoted)).Output()
			if err != nil || string(got) != name {
				t.Errorf("%s is read as %q, want %q: %v", quoted, got, name, err)
			}
		}
	}
}

func TestWindowsArg(t *testing.T) {
	for s, want := range map[string]string{
		`D:\Photos`:      `D:\Photos`,
		`~/My Photos`:    `"~/My Photos"`,
		`D:\Tom & Jo's`:  `"D:\Tom & Jo's"`,
		`D:\a b\`:        `"D:\a b\\"`,
		`a,b`:            `"a,b"`,
		`~/$(calc) 100%`: `'~/$(calc) 100%'`,
		`$(calc) & calc`: `NAME`,
		`’;calc;”;calc;`: `NAME`,
	} {
		if got := windowsArg(s); got != want {
			t.Errorf("%s: got %s, want %s", s, got, want)
		}
	}
}
