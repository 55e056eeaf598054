// Package getopt parses command lines as GNU getopt_long does, on top of pflag.
//
// Options and arguments come in any order, and "--" ends the options. Letters may be
// joined (-fg). A long name may be abbreviated while it stays unique. Errors have the
// wording of getopt, because scripts know it. The caller gets the options in the order
// of the command line, so the first mistake is the one reported.
package getopt

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/pflag"
)

// An Option is one option that a program knows.
type Option struct {
	Letter   string // one letter, or empty
	Name     string
	Alias    string // another long name, which must be given in full, or empty
	Argument bool
	Whole    bool // the name must be given in full
}

// An Error says that a command line does not fit the options.
type Error struct {
	Text   string // without the program's name
	Option string // the name of the option that lacks its argument, or empty
}

func (e *Error) Error() string { return e.Text }

// A callerError marks an error that Parse returns without rewording it.
type callerError struct{ error }

// noArgument is the value that pflag passes for an option without an argument. No
// command line can contain it, so give can detect --flag=value.
const noArgument = "\x00"

// Parse reads args, without the program's name. It calls set for each option in
// turn and returns the arguments that are not options. It stops at the first
// error: an *Error, or what set returned.
func Parse(args []string, options []Option, set func(name, value string) error) ([]string, error) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	for _, o := range options {
		f := flags.VarPF(ignored{}, o.Name, o.Letter, "")
		if !o.Argument {
			f.NoOptDefVal = noArgument
		}
	}
	for _, arg := range args {
		if arg == "--" {
			break
		}
		if strings.HasPrefix(arg, "-test.") { // pflag would skip it silently
			return nil, &Error{Text: "invalid option -- 't'"}
		}
	}
	var ambiguous error
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		full, err := complete(options, name)
		if err != nil {
			ambiguous = err
		}
		return pflag.NormalizedName(full)
	})
	err := flags.ParseAll(args, func(f *pflag.Flag, value string) error {
		if err := give(f, value, set); err != nil {
			return callerError{err}
		}
		return nil
	})
	if h, ok := errors.AsType[callerError](err); ok {
		return nil, h.error
	}
	if err != nil && ambiguous != nil {
		return nil, ambiguous
	}
	if err != nil {
		return nil, worded(err)
	}
	return flags.Args(), nil
}

// give calls set for an option. It refuses an argument to an option that takes none.
func give(f *pflag.Flag, value string, set func(name, value string) error) error {
	if f.NoOptDefVal == "" {
		return set(f.Name, value)
	}
	if value != noArgument {
		return &Error{Text: fmt.Sprintf("option '--%s' doesn't allow an argument", f.Name)}
	}
	return set(f.Name, "")
}

// complete expands the abbreviation s, or returns s if no option matches. For an
// ambiguous s it returns an error and an impossible name, which makes pflag stop.
func complete(options []Option, s string) (string, error) {
	var found []string
	for _, o := range options {
		if s == o.Name || s == o.Alias && s != "" {
			return o.Name, nil
		}
		if strings.HasPrefix(o.Name, s) && !o.Whole {
			found = append(found, o.Name)
		}
	}
	switch len(found) {
	case 0:
		return s, nil
	case 1:
		return found[0], nil
	}
	return noArgument, &Error{Text: fmt.Sprintf("option '--%s' is ambiguous; possibilities: '--%s'", s, strings.Join(found, "' '--"))}
}

// worded turns an error of pflag into one in the words of getopt.
func worded(err error) error {
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if e.GetSpecifiedShortnames() != "" {
			return &Error{Text: fmt.Sprintf("invalid option -- '%s'", e.GetSpecifiedName())}
		}
		return &Error{Text: fmt.Sprintf("unrecognized option '--%s'", e.GetSpecifiedName())}
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		text := fmt.Sprintf("option '--%s' requires an argument", e.GetFlag().Name)
		if e.GetSpecifiedShortnames() != "" {
			text = fmt.Sprintf("option requires an argument -- '%s'", e.GetSpecifiedName())
		}
		return &Error{Text: text, Option: e.GetFlag().Name}
	}
	if e, ok := errors.AsType[*pflag.InvalidSyntaxError](err); ok {
		return &Error{Text: fmt.Sprintf("unrecognized option '%s'", e.GetSpecifiedFlag())}
	}
	return &Error{Text: err.Error()}
}

// ignored is a pflag.Value that stores nothing: Parse hands each value to its caller.
type ignored struct{}

func (ignored) String() string   { return "" }
func (ignored) Set(string) error { return nil }
func (ignored) Type() string     { return "string" }
