package human

import (
	"fmt"
	"os"
	"runtime"
	"strings"
)

// harmless lists the characters that need no quotes in a POSIX shell.
const harmless = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._:-+,@"

// ShellPath is like [ShellArg], but leaves a leading "~" to be expanded. Under sudo it spells out root's home
// directory, because the user's shell would expand "~" to their own.
func ShellPath(path string) string {
	if runtime.GOOS == "windows" {
		return windowsArg(path)
	}

	inHome := path == "~" || strings.HasPrefix(path, "~/")
	if inHome && os.Getenv("SUDO_USER") != "" && os.Getenv("HOME") == "/root" {
		path = "/root" + path[1:]
	}
	return escape(path, inHome)
}

// ShellArg quotes s for a command that the user will paste into their shell. The result is a single printable line.
func ShellArg(s string) string {
	switch {
	case runtime.GOOS == "windows":
		return windowsArg(s)
	case Line(s) != s:
		return escape(s, false)
	}
	return ShellWord(s)
}

// ShellWord quotes s for a POSIX shell if necessary.
func ShellWord(s string) string {
	if s != "" && strings.Trim(s, harmless) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// escape puts a backslash before each character that is special to a POSIX shell, except for the first if inHome is
// set. It spells out what cannot be displayed, so that the command still names the same file.
func escape(s string, inHome bool) string {
	var b strings.Builder
	for i, char := range strings.Split(s, "") {
		switch {
		case i == 0 && inHome:
			b.WriteString(char)
		case char == "\n":
			b.WriteString(`$'\n'`)
		case Line(char) != char:
			for _, code := range []byte(char) {
				fmt.Fprintf(&b, `$'\x%02x'`, code)
			}
		case strings.ContainsAny(char, " \\'\"`$&|;<>()[]{}*?!#~"):
			b.WriteString(`\` + char)
		default:
			b.WriteString(char)
		}
	}
	return b.String()
}

// windowsArg quotes s without knowing whether it will be pasted into PowerShell or cmd.exe. Double quotes work in both,
// unless s contains something that either expands there. It then uses PowerShell's single quotes, which cmd.exe does not
// know. If either shell could still run a part of s, the result is a placeholder for the user to fill in.
func windowsArg(s string) string {
	const placeholder = "NAME"
	switch {
	case s != "" && strings.Trim(s, harmless+`\~`) == "" && !strings.ContainsAny(s, ",@"):
		return s
	case Line(s) != s:
		return placeholder
	case !strings.ContainsAny(s, "$`%\"“”„"):
		// A backslash would escape the closing quote unless it is doubled.
		trailing := s[len(strings.TrimRight(s, `\`)):]
		return `"` + s + trailing + `"`
	case !strings.ContainsAny(s, `&|<>"'‘’‚‛`):
		return "'" + s + "'"
	}
	return placeholder
}
