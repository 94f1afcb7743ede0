// Package flaghelp formats flags for the help of coffer's programs.
package flaghelp

import "github.com/spf13/pflag"

// Usages is [pflag.FlagSet.FlagUsages] without the "[=true|false]" after each switch, which nobody needs to type.
func Usages(flags *pflag.FlagSet) string {
	shown := pflag.NewFlagSet("", pflag.ContinueOnError)
	shown.SortFlags = flags.SortFlags
	flags.VisitAll(func(f *pflag.Flag) {
		plain := *f
		if f.Value.Type() == "bool" {
			plain.Value = plainSwitch{f.Value}
		}
		shown.AddFlag(&plain)
	})
	return shown.FlagUsages()
}

// plainSwitch presents a boolean flag as the kind for which pflag prints only the name.
type plainSwitch struct{ pflag.Value }

func (plainSwitch) Type() string     { return "boolfunc" }
func (plainSwitch) IsBoolFlag() bool { return true }
