// Package action defines the things that coffer can suggest a user do next.
//
// Code that knows a remedy names an [Action] and leaves its presentation to the front end: the command line and the
// notifications print it as a command, while the web UI shows a button if it can perform the step. This is the only
// package below the front ends that spells out command lines, which test/lint enforces.
package action

import (
	"encoding/json"
	"os"
	"slices"
	"strings"

	"coffer/internal/human"
)

// Action is a step that a user can take, together with its arguments. Its methods return modified copies. The zero value
// means that there is no action.
type Action struct {
	// usage is the command line, with a placeholder in capitals for each argument. A placeholder without an argument is
	// printed for the user to fill in, unless it is in brackets. One that ends with "..." takes all remaining arguments.
	usage string

	// purpose distinguishes actions that have the same command line.
	purpose string

	args    []string
	options []Option
	literal bool // usage is a literal command line
	sudo    bool
}

// Shell returns an action for another program's command line, such as a systemctl command. The caller must quote the
// command's arguments.
func Shell(line string) Action { return Action{usage: line, literal: true} }

// For returns a copy of the action whose placeholders, such as PATH, are filled with args in order. Pass the
// arguments unquoted.
func (a Action) For(args ...string) Action {
	a.args = args
	return a
}

// With adds options to a.
func (a Action) With(options ...Option) Action {
	a.options = slices.Concat(a.options, options)
	return a
}

// AsRoot prefixes the command with sudo.
func (a Action) AsRoot() Action {
	a.sudo = true
	return a
}

// KeepSudo prefixes the command with sudo if this process was started through sudo, so that the suggested command
// runs with the same settings as the current one.
func (a Action) KeepSudo() Action {
	a.sudo = a.sudo || os.Getenv("SUDO_USER") != ""
	return a
}

// IsZero reports whether there is no action.
func (a Action) IsZero() bool { return a.usage == "" }

// Is reports whether two actions are the same command with the same flags, ignoring positional arguments. Comparing
// flags keeps a UI from running the plain command in place of one with flags.
func (a Action) Is(other Action) bool {
	return a.usage == other.usage && a.purpose == other.purpose && slices.Equal(a.options, other.options)
}

// Arg returns the argument with the index i, or "" if the user has to fill it in.
func (a Action) Arg(i int) string {
	if i < len(a.args) {
		return a.args[i]
	}
	return ""
}

// Name returns the subcommand of a, such as "target add".
func (a Action) Name() string {
	_, rest, _ := strings.Cut(a.usage, " ")
	words := strings.Fields(rest)
	if end := slices.IndexFunc(words, func(w string) bool { return w[0] == '-' || isPlaceholder(w) }); end >= 0 {
		words = words[:end]
	}
	return strings.Join(words, " ")
}

// String returns the command line, quoted for the user's shell.
func (a Action) String() string {
	line := a.usage
	if !a.literal {
		line = a.fill()
	}
	if a.sudo {
		line = "sudo " + line
	}
	return line + Options(a.options).String()
}

// fill substitutes the action's arguments for the placeholders, such as PATH, in its command template.
func (a Action) fill() string {
	var words []string
	args := a.args
	for word := range strings.FieldsSeq(a.usage) {
		name := strings.Trim(word, "[].")
		switch {
		case !isPlaceholder(word):
			words = append(words, word)
		case len(args) == 0 && word[0] == '[':
		case len(args) == 0:
			words = append(words, name)
		default:
			n := 1
			if strings.HasSuffix(word, "...") {
				n = len(args)
			}
			for _, arg := range args[:n] {
				words = append(words, quote(name, arg))
			}
			args = args[n:]
		}
	}
	return strings.Join(words, " ")
}

func isPlaceholder(word string) bool {
	name := strings.Trim(word, "[].")
	return name != "" && strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == ""
}

// shortID is the number of characters of a snapshot's ID that a command shows.
const shortID = 8

// quote shell-quotes arg according to the placeholder that it fills: PATH and DIR are formatted as paths, and a
// snapshot ID is abbreviated.
func quote(placeholder, arg string) string {
	switch placeholder {
	case "PATH", "DIR":
		return human.ShellPath(arg)
	case "ID":
		arg = arg[:min(len(arg), shortID)]
	}
	return human.ShellArg(arg)
}

// Option says which backups an action reads, how it opens them, or where it writes.
type Option struct{ flag, value string }

// Options is a list of options.
type Options []Option

// String returns the flags for a command line, each preceded by a space.
func (o Options) String() string {
	var b strings.Builder
	for _, option := range o {
		b.WriteString(strings.TrimSuffix(" --"+option.flag+" "+option.value, " "))
	}
	return b.String()
}

// To returns the option that makes a restore write its files into dir.
func To(dir string) Option { return Option{"to", human.ShellPath(dir)} }

// Force is the option that lets a restore of missing files write into the place of an unmounted disk.
var Force = Option{flag: "force"}

// From selects the backups of another machine.
func From(host string) Option { return Option{"from", human.ShellArg(host)} }

// Target selects a target by its name, or by its location if the machine is not set up.
func Target(place string) Option { return Option{"target", human.ShellArg(place)} }

// PaperKey specifies the file that contains a paper key.
func PaperKey(file string) Option { return Option{"paper-key", human.ShellArg(file)} }

// Card returns the --card option. The file must contain the text of the recovery card, which is needed along with the
// password.
func Card(file string) Option { return Option{"card", human.ShellArg(file)} }

// PasswordFile specifies the file that contains a password.
func PasswordFile(file string) Option { return Option{"password-file", human.ShellArg(file)} }

// AsOf returns the --as-of option, which ignores backups stored after the given time. It serves to exclude backups
// that an attacker may have made.
func AsOf(time string) Option { return Option{"as-of", human.ShellArg(time)} }

// Empty returns the --empty option of the container image. It confirms that the backup target at location is expected
// to be empty, because it is new or has lost its data.
func Empty(location string) Option { return Option{"empty", human.ShellArg(location)} }

// stored is the JSON form of an [Action]. It includes the command line, so an action that a later version has dropped can
// still be shown as a command.
type stored struct {
	Usage   string      `json:"usage"`
	Purpose string      `json:"purpose,omitempty"`
	Args    []string    `json:"args,omitempty"`
	Options [][2]string `json:"options,omitempty"` // flags and their values
	Literal bool        `json:"literal,omitempty"`
	Sudo    bool        `json:"sudo,omitempty"`
}

// MarshalJSON implements [json.Marshaler].
func (a Action) MarshalJSON() ([]byte, error) {
	s := stored{Usage: a.usage, Purpose: a.purpose, Args: a.args, Literal: a.literal, Sudo: a.sudo}
	for _, o := range a.options {
		s.Options = append(s.Options, [2]string{o.flag, o.value})
	}
	return json.Marshal(s)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (a *Action) UnmarshalJSON(data []byte) error {
	var s stored
	if err := json.Unmarshal(data, &s); err != nil {
		return err
	}

	*a = Action{usage: s.Usage, purpose: s.Purpose, args: s.Args, literal: s.Literal, sudo: s.Sudo}
	for _, o := range s.Options {
		a.options = append(a.options, Option{o[0], o[1]})
	}
	return nil
}
