package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// A flagValue hands the argument of an option to its parser.
type flagValue struct {
	opts *options
	opt  option
}

func (v flagValue) String() string { return "" }

func (v flagValue) Type() string { return "string" }

func (v flagValue) Set(s string) error {
	if s == "" {
		v.opts.empty = append(v.opts.empty, v.opt.name)
	}
	return v.opt.value(v.opts, s)
}

// refuseEmpty refuses an empty argument. That is usually a variable which a script has not set,
// and most commands would take it for "none" or "all". The exceptions are a prefix, the tag of a
// new snapshot, and the value of an attribute.
func (s *session) refuseEmpty() error {
	command := join(s.group.name, s.cmd.name)
	for _, name := range s.opts.empty {
		if name != "prefix" && (name != "snapshot" || command != "vdi snapshot") {
			return badUsage("The argument of --%s must not be empty", name)
		}
	}
	if i := slices.Index(s.args, ""); i >= 0 && (i != 2 || command != "vdi setattr") {
		return badUsage("Argument %d must not be empty", i+1)
	}
	return nil
}

// addFlags declares the options of s.
func (s *session) addFlags(flags *pflag.FlagSet) {
	var names []string
	for _, o := range s.known {
		names = append(names, o.name)
		switch {
		case o.value != nil:
			flags.VarP(flagValue{opts: &s.opts, opt: o}, o.name, o.letter, strings.Join(o.text, " "))
		case o.set == nil:
			flags.BoolP(o.name, o.letter, false, strings.Join(o.text, " "))
		default:
			flags.BoolVarP(o.set(&s.opts), o.name, o.letter, false, strings.Join(o.text, " "))
		}
	}
	key := valued("", "cluster-key", "", func(o *options, path string) error { o.keyFile = path; return nil })
	flags.Var(flagValue{opts: &s.opts, opt: key}, key.name, "file with the cluster's key") // not in the usage, which is C's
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
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	complain := func(format string, args ...any) error {
		return fail(ExitUsage, "%s: %s", program, fmt.Sprintf(format, args...)).
			and("Try '%s --help' for more information.", program)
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
