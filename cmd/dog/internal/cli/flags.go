package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// A flagValue hands the argument of an option to its parser.
type flagValue struct {
	s   *Session
	opt Option
}

func (v flagValue) String() string { return "" }

func (v flagValue) Type() string { return "string" }

func (v flagValue) Set(text string) error {
	if text == "" && !v.opt.mayBeEmpty {
		v.s.empty = cmp.Or(v.s.empty, v.opt.name)
	}
	return v.opt.value(text)
}

// refuseEmpty refuses an empty argument. That is usually a variable which a script has not set,
// and most commands would take it for "none" or "all".
func (s *Session) refuseEmpty() error {
	if s.empty != "" {
		return BadUsage("The argument of --%s must not be empty", s.empty)
	}
	if i := slices.Index(s.Args, ""); i >= 0 && i+1 != s.cmd.MayBeEmpty {
		return BadUsage("Argument %d must not be empty", i+1)
	}
	return nil
}

// addFlags declares the options of s.
func (s *Session) addFlags(flags *pflag.FlagSet) {
	var names []string
	for _, o := range s.known {
		names = append(names, o.name)
		if text := strings.Join(o.text, " "); o.value != nil {
			flags.VarP(flagValue{s, o}, o.name, o.letter, text)
		} else {
			flags.BoolVarP(o.set, o.name, o.letter, false, text)
		}
	}
	key := Valued("", "cluster-key", "", func(path string) error { s.keyFile = path; return nil })
	flags.Var(flagValue{s, key}, key.name, "file with the cluster's key") // not in the usage, which is C's
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(completeName(names, name))
	})
}

// completeName expands an abbreviated long option, as getopt does. It returns s
// unchanged unless exactly one name starts with s.
func completeName(names []string, s string) string {
	found := s
	for _, name := range names {
		if name == s {
			return s
		}
		if strings.HasPrefix(name, s) && s != "" {
			if found != s {
				return s
			}
			found = name
		}
	}
	return found
}

// flagFailure gives an error of pflag the wording of getopt, which C's dog uses.
func flagFailure(program string, err error) error {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	complain := func(format string, args ...any) error {
		return Fail(ExitUsage, "%s: %s", program, fmt.Sprintf(format, args...)).
			And("Try '%s --help' for more information.", program)
	}
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if e.GetSpecifiedShortnames() != "" {
			return complain("invalid option -- '%s'", e.GetSpecifiedName())
		}
		return complain("unrecognized option '--%s'", e.GetSpecifiedName())
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		if e.GetSpecifiedShortnames() != "" {
			return complain("option requires an argument -- '%s'", e.GetSpecifiedName())
		}
		return complain("option '--%s' requires an argument", e.GetSpecifiedName())
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return complain("option '--%s' doesn't allow an argument", e.GetFlag().Name)
	}
	if e, ok := errors.AsType[*pflag.InvalidSyntaxError](err); ok {
		return complain("unrecognized option '%s'", e.GetSpecifiedFlag())
	}
	return complain("%v", err)
}
