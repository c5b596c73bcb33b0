package setup

import (
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
)

func TestEachGitHostHasItsToken(t *testing.T) {
	t.Parallel()
	for line, want := range map[string][]string{
		"--git-host a.example --git-token-file IN/secret --git-host b.example --git-token-file IN/utf16": {"s3cret\n", "tok"},

		"--git-host a.example,b.example --git-token-file none,IN/utf16": {"", "tok"},
		"--git-host a.example/x;a.example/y --git-token-file IN/utf16":  {"tok", "tok"},
		"--git-host a.example,b.example --git-token-file No":            {"", ""},
	} {
		a := answers(t, threeNodes+withTLS+line+
			" --signin-issuer https://sso.example.com --signin-client-id 7 --signin-readers groups=a,groups=b")
		d := must(readDirectory(newSetup(t, a)))

		var got []string
		for _, e := range d.config.Private {
			got = append(got, d.files[strings.TrimPrefix(d.config.Private.Only(e.Match).Files()[0], etcDir)])
		}
		rules := d.config.Access.OIDC[0].Rules
		if !slices.Equal(got, want) || len(rules) != 2 || !slices.Equal(rules[1].Read, a.Private.GitHosts) {
			t.Errorf("%s gives the tokens %q, and the rules %+v", line, got, rules)
		}
	}
}

func TestAnswersAsPeopleWriteThem(t *testing.T) {
	t.Setenv("HOME", inputs(t))
	for line, want := range map[string]string{
		withTLS + "--listen 443":                                    "at https://goproxy.example.com, ",
		withTLS + "--listen :443":                                   `listen: ":443"`,
		"--listen-cert=~/good.crt --listen-key '$HOME/good.key'":    "listen-key: /etc/modmirror/tls.key",
		"--upstream https://a.example --upstream https://b.example": `upstream: "https://a.example,https://b.example"`,
		"--nodes d --nodes “e”,“f”":                                 "- d:3001\n  - e:3001\n  - f:3001\n",
		"--backup /mnt/nas/":                                        "PLACE=/mnt/nas\n",
		"--backup /backup/modmirror":                                "PLACE=/backup\n",
		"--advisories No":                                           "rules: []",
		"--advisories yes":                                          DefaultAdvisories,

		withSignIn + "--signin-readers groups='dev' --signin-own Y":                        `{"groups": "dev"}`,
		withSignIn + `--signin-readers groups="Sales,EMEA"`:                                `{"groups": "Sales,EMEA"}`,
		withSignIn + "--signin-readers groups=cn=dev,dc=acme":                              `{"groups": "cn=dev,dc=acme"}`,
		withSignIn + "--signin-readers hd=example.com --signin-admins email=a@example.com": `.com", "hd": ["example.com"]}`,
	} {
		files := tree(t, newSetup(t, answers(t, threeNodes+line)))
		if all := files[settingsName] + files[policyName] + files["modmirror-drill.service"]; !strings.Contains(all, want) {
			t.Errorf("%s: no %q in\n%s", line, want, all)
		}
	}
}

// No question takes a word for yes or no for a name, and no flag drops a value.
func TestEveryQuestion(t *testing.T) {
	t.Parallel()
	for i, q := range new(Answers).questions() {
		set := func(values ...string) (question, error) {
			a, flags := new(Answers), pflag.NewFlagSet("", pflag.ContinueOnError)
			a.Flags(flags)
			config.WrapValues(flags)

			var err error
			for _, value := range values {
				err = errors.Join(err, flags.Set(q.flag, value))
			}
			return a.questions()[i], err
		}

		for _, word := range []string{"no", "N", "None", "off", "false", `"no"`, "-", "Yes", "y"} {
			got, _ := set(word)
			isMeant := slices.Contains([]string{"", q.noValue, q.yesValue}, got.String()) || q.flag == "git-token-file"
			if !isMeant && got.validate() == nil {
				t.Errorf("--%s %s means %q", q.flag, word, got)
			}
		}

		if got, err := set("first", "second"); err == nil && got.String() != "first,second" {
			t.Errorf("--%s twice means %q", q.flag, got)
		}
	}
}

func TestAmbiguousAnswersAreRefused(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"--nodes 3":                                  "not a host name",
		"--nodes a,and,b":                            "not a machine",
		"--nodes localhost,b,c":                      "cannot reach",
		"--name goproxy.example.com:443":             "--listen sets the port",
		"--listen 443":                               "add --listen-cert",
		"--listen 3001":                              "internal port",
		"--listen :":                                 "want a port",
		"--contact --own-sumdb=sum.example.com":      "value is missing",
		"--trusted-proxies 0.0.0.0/0":                "all clients",
		"--upstream off":                             "is ambiguous",
		"--upstream direct,https://a.example":        "put it last",
		"--upstream http://goproxy.example.com:3000": "fetch from itself",
		"--backup ~/backup":                          "full path",
		"--backup /100%":                             "full path",
		"--backup /var/lib/modmirror/backup":         "is not durable",
		"--backup s3://acme/go":                      "--bucket",

		withPrivate + "--git-host a.example,b.example":    "its own host only",
		withPrivate + "--git-host github.com/orgs/acme":   "one module path",
		withPrivate + "--git-token-file IN/good.key":      "private key",
		withPrivate + "--old-proxy https://a.io/x,direct": "one URL",
		withSignIn + "--signin-readers groups=dev,ops":    "groups=ONE,groups=OTHER",
		withSignIn + "--signin-readers groups!=guests":    "want a claim",
		withSignIn + "--signin-readers email=example.com": "*@example.com",
	} {
		if err := answers(t, threeNodes+line).validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", line, err, want)
		}
	}

	for _, text := range []string{"\"s3cret\" \r\n", "GIT_TOKEN=s3cret", "Bearer s3cret", "user\ns3cret"} {
		file := filepath.Join(t.TempDir(), "token")
		write(t, file, text)
		if err := checkSecret(file); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("a token file with %q: %v", text, err)
		}
	}
}

func TestFlagThatDeclinesIsNotAsked(t *testing.T) {
	t.Parallel()
	a := answers(t, threeNodes+"--listen-cert no --listen 3000 --trusted-proxies no --upstream= --git-host no "+
		"--bucket no --backup no --own-sumdb no --advisories no --contact no")
	if err := a.Ask(t.Context(), strings.NewReader(""), io.Discard); err != nil {
		t.Error(err)
	}
}

func TestEveryPromptAsksAQuestion(t *testing.T) {
	for _, q := range new(Answers).questions() {
		if got := q.prompt(); !strings.Contains(got, "?") {
			t.Errorf("the prompt for --%s is %q, want a question", q.flag, got)
		}
	}
}
