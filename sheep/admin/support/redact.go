package support

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	redacted = "REDACTED"

	// secretWord matches the name of an option, a label or a parameter whose value is secret.
	secretWord = `(?i:[\w./-]*(?:password|passwd|pwd|passphrase|secret|token|credential|signature|(?:access|api|private)[_-]?key)[\w.-]*)`
)

// secrets returns the patterns of secrets. Each keeps its first group and loses the rest. None
// takes a quote or a backslash of JSON away, so a file stays valid.
var secrets = sync.OnceValue(func() (list []*regexp.Regexp) {
	for _, pattern := range []string{
		`(-----BEGIN [A-Z ]*PRIVATE KEY-----)(?:[\w+/=\s]|\\[nr])*`,
		`()\bsheep_[^\s_]+_[A-Z2-7]{20,}`, // a token
		`()\b[A-Z2-7]{40}\b`,              // the secret access key of a token
		`(DHHC-1:|NVMeTLSkey-1:)[\w+/=:]+`,
		`(?i)(\b(?:bearer|basic) )[\w+/=.~-]{8,}`,
		`("` + secretWord + `": ?")(?:[^"\\\n]|\\.)+`,  // in JSON
		`(` + secretWord + `=")(?:[^"\\\n,][^"\\\n]*)`, // quoted in a log
		`(` + secretWord + `=)[^\s"\\&,]+`,
		`(^|[^\w+/])[A-Za-z0-9+/]{43}=`, // a cluster key
	} {
		list = append(list, regexp.MustCompile(pattern))
	}
	return list
})

// userinfo matches a URL up to the end of its password, which may itself have an "@" or a "/".
var userinfo = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(://[^\s"\\/:@]*:)[^\s"\\]*@`) })

// These patterns find the value of a label in a log. It may have spaces, but then lies in quotes.
var (
	quoted      = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"`) })
	secretLabel = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(` + secretWord + `=)[^"\\&,]+`) })
)

// auditedToken matches the key in an audit line whose value is only the name of a token.
var auditedToken = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(client(?:=|":)"api [^"\s]*"(?: |,"))token\b`) })

// redact returns text without what looks like a secret: keys of the cluster, of TLS and of NVMe,
// tokens, the passwords of URLs, and the values of names such as "password". The key "token"
// of an audit line becomes "by", and keeps its value.
func redact(text []byte) []byte {
	text = userinfo().ReplaceAll(text, []byte("${1}"+redacted+"@"))
	text = auditedToken().ReplaceAll(text, []byte("${1}by"))
	text = quoted().ReplaceAllFunc(text, func(q []byte) []byte { return secretLabel().ReplaceAll(q, []byte("${1}"+redacted)) })
	for _, secret := range secrets() {
		text = secret.ReplaceAll(text, []byte("${1}"+redacted))
	}
	return text
}

// redactArgs hides the arguments that follow an option with a secret name. redact finds the others.
func redactArgs(args []string) []string {
	option := regexp.MustCompile(`^--` + secretWord + `$`)
	safe := slices.Clone(args)
	for i := 1; i < len(args); i++ {
		if option.MatchString(args[i-1]) && !strings.HasPrefix(args[i], "--") {
			safe[i] = redacted
		}
	}
	return safe
}
