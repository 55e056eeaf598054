package command_test

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/cmd/internal/manual"
	"sheepdog/cmd/internal/manual/manualtest"
)

const referenceDir = "../../../../docs/reference/"

func describe() manual.Program { return cli.Manual(command.Env{Program: "dog"}, command.Groups()) }

func TestTheReferenceOfDog(t *testing.T) {
	manualtest.Check(t, referenceDir+"dog.md", manualtest.Markdown(describe()), *update)
}

const jsonHead = `# The JSON of dog

With --json a command prints one JSON value on standard output. Sizes are in bytes, and times are RFC 3339 in UTC.
Numbers of VDIs and objects are hexadecimal strings. A later release may add fields, but renames none.

This page lists the fields as paths for jq. A field that does not apply may be absent or null. The page omits the commands
that print an empty object or raw data, and those that a simulated cluster cannot run.
[The page of dog](../../cmd/dog/README.md#json) explains the fields.
`

// A jsonPage has the fields of each command's result.
type jsonPage map[string]jsonFields

func (p jsonPage) add(args []string, result any) {
	name := "dog " + strings.Join(args[:min(2, len(args))], " ")
	for _, c := range describe().Commands {
		if c.Name == args[0] { // a command of one word
			name = "dog " + c.Name
		}
		if c.Name == name && len(args) > 2 && slices.ContainsFunc(c.Words, func(w manual.Item) bool { return w.Term == args[2] }) {
			name += " " + args[2]
		}
	}
	if p[name] == nil {
		p[name] = jsonFields{}
	}
	p[name].add("", reflect.ValueOf(result))
}

func (p jsonPage) check(t *testing.T) {
	t.Helper()
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if len(p[name]) > 0 {
			fmt.Fprintf(&b, "\n## %s\n\n| field | type |\n|---|---|\n", name)
		}
		for _, path := range slices.Sorted(maps.Keys(p[name])) {
			fmt.Fprintf(&b, "| `.%s` | %s |\n", strings.TrimPrefix(path, "."), p[name][path])
		}
	}
	manualtest.Check(t, referenceDir+"json.md", jsonHead+b.String(), *update)
}

// jsonFields maps paths to JSON types.
type jsonFields map[string]string

// add goes by types, so that the page has empty fields too and does not depend on the
// state of the cluster. Only the keys of a map that is the whole result come from its value.
func (f jsonFields) add(path string, v reflect.Value) {
	if !v.IsValid() {
		return
	}
	switch t := v.Type(); {
	case t.Kind() == reflect.Interface:
		f.add(path, v.Elem())
	case t.Kind() == reflect.Pointer:
		f.add(path, reflect.Zero(t.Elem()))
	case t.Implements(reflect.TypeFor[json.Marshaler]()):
		f[path] = encodedType(t)
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()), t == reflect.TypeFor[[]byte]():
		f[path] = "string"
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Array:
		f.add(path+"[]", reflect.Zero(t.Elem()))
	case t.Kind() == reflect.Map && path == "":
		for key, value := range v.Seq2() {
			f.add("."+key.String(), value)
		}
	case t.Kind() == reflect.Struct:
		f.addStruct(path, t)
	default:
		f[path] = encodedType(t)
	}
}

func (f jsonFields) addStruct(path string, t reflect.Type) {
	for field := range t.Fields() {
		switch name, _, _ := strings.Cut(field.Tag.Get("json"), ","); {
		case field.Anonymous && name == "":
			f.add(path, reflect.Zero(field.Type))
		case field.IsExported() && name != "-":
			f.add(path+"."+cmp.Or(name, field.Name), reflect.Zero(field.Type))
		}
	}
}

// encodedType returns the JSON type that the zero value of t gets.
func encodedType(t reflect.Type) string {
	text, _ := json.Marshal(reflect.Zero(t).Interface()) // an error gives no text
	switch s := string(text); {
	case strings.HasPrefix(s, `"`):
		return "string"
	case s == "false":
		return "boolean"
	case s == "0":
		return "number"
	}
	return "object"
}
