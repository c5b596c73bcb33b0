package setup

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
)

const threeNodes = "--name goproxy.example.com --nodes a.example.com,b.example.com,c.example.com THEN "

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// tree returns the files below dir, by name.
func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[name] = string(must(os.ReadFile(filepath.Join(dir, name))))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// inputs returns a directory with the files that an operator brings.
func inputs(t *testing.T) string {
	dir := t.TempDir()
	for name, days := range map[string]int{"good": 1, "old": -1} {
		public, key, _ := ed25519.GenerateKey(nil)
		c := &x509.Certificate{DNSNames: []string{"goproxy.example.com"}, NotAfter: time.Now().AddDate(0, 0, days)}
		for suffix, block := range map[string]*pem.Block{
			".crt": {Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, c, c, public, key))},
			".key": {Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))},
		} {
			write(t, filepath.Join(dir, name+suffix), string(pem.EncodeToMemory(block)))
		}
	}
	write(t, filepath.Join(dir, "secret"), "s3cret\n")
	write(t, filepath.Join(dir, "utf16"), "\xff\xfet\x00o\x00k\x00")
	write(t, filepath.Join(dir, "empty"), "\n")
	return dir
}

const (
	withTLS     = "--listen-cert IN/good.crt --listen-key IN/good.key THEN "
	withPrivate = withTLS + "--git-host git.example.com --git-token-file IN/secret THEN "
	withSignIn  = withPrivate + "--signin-issuer https://sso.example.com --signin-client-id 007 "
)

// answers parses flags, in which IN stands for the directory of [inputs]. The flags after a THEN
// replace those before it.
func answers(t *testing.T, line string) *Answers {
	t.Helper()
	a, flags := new(Answers), pflag.NewFlagSet("", pflag.ContinueOnError)
	a.Flags(flags)

	for part := range strings.SplitSeq(strings.ReplaceAll(line, "IN/", inputs(t)+"/"), "THEN") {
		words := strings.Fields(part)
		for _, q := range a.questions() {
			if slices.Contains(words, "--"+q.flag) || slices.Contains(words, "--"+q.flag+"=") {
				q.reset()
				delete(a.given, q.flag)
			}
		}

		if err := flags.Parse(words); err != nil {
			t.Fatal(err)
		}
	}
	return a
}

func newSetup(t *testing.T, a *Answers) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "setup")
	if _, err := Write(dir, a); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestEveryAnswerReachesTheSettings(t *testing.T) {
	t.Parallel()
	a := answers(t, withSignIn+`--name goproxy.example.com --nodes A.example.com,b,c,d,10.0.0.5
		--trusted-proxies 10.0.0.2,10.0.1.0/24 --old-proxy https://old.example.com --old-proxy-token-file IN/utf16
		--signin-secret-file IN/secret --signin-own yes --signin-readers roles=dev --signin-admins groups=/ops
		--bucket s3://acme/go --bucket-endpoint https://s3.example.com --bucket-region eu
		--bucket-access-key-file IN/secret --bucket-secret-key-file IN/secret --own-sumdb sum.example.com`)
	a.Contact = `#help: "platform" {team}`
	dir := newSetup(t, a)
	d := must(readDirectory(dir))
	c, issuer := d.config, d.config.Access.OIDC[0]
	for what, ok := range map[string]bool{
		"warnings": len(c.warnings)+len(d.policy.Warnings) == 0,
		"nodes":    c.Cluster.Join[0] == "a.example.com:3001" && len(c.Cluster.Join) == 5 && c.Cluster.Voters == 5,
		"HTTPS":    d.files["tls.key"] == must(readText(a.Key)) && c.ListenCert == etcDir+"tls.crt",
		"proxies":  slices.Equal(c.Access.Trusted, []string{"10.0.0.2", "10.0.1.0/24"}),
		"git":      c.Private.String() == "git.example.com" && d.files["git-token"] == "s3cret\n",
		"old":      slices.Contains(c.Private.Files(), etcDir+"old-proxy-token") && d.files["old-proxy-token"] == "tok",
		"sign-in":  issuer.Client.ID == "007" && issuer.Own && issuer.Client.SecretFile == etcDir+"signin-secret",
		"scopes":   slices.Equal(issuer.Client.Scopes, []string{"auto"}),
		"readers":  issuer.Rules[0].Claims["roles"][0] == "dev" && issuer.Rules[0].Read[0] == "git.example.com",
		"admins":   issuer.Rules[1].Claims["groups"][0] == "/ops" && issuer.Rules[1].Admin && !issuer.Rules[0].Admin,
		"bucket":   c.Bucket.URL == "s3://acme/go" && c.Bucket.Access.Region == "eu" && c.Bucket.Access.SecretKeyFile != "",
		"database": c.Bucket.OwnSumDB && slices.Equal(d.keys, []string{"sumdb/sum.example.com.key"}),
		"policy":   slices.Equal(d.policy.Feeds(), []string{DefaultAdvisories}) && strings.Contains(d.policy.Text, "{team}"),
	} {
		if !ok {
			t.Errorf("%s is wrong in:\n%s\n%s", what, d.files[settingsName], d.policy.Text)
		}
	}
	for name, text := range tree(t, dir) {
		if mode := must(os.Stat(filepath.Join(dir, name))).Mode(); mode != 0o600 || strings.Contains(text, "PRIVATE+KEY") {
			t.Errorf("%s has the mode %v, or a signing key without a cluster", name, mode)
		}
	}
	if mode := must(os.Stat(dir)).Mode().Perm(); mode != 0o700 {
		t.Errorf("the directory has the mode %v", mode)
	}
}

func TestBucketOfAnotherCloudTakesOneKeyFile(t *testing.T) {
	t.Parallel()
	for address, key := range map[string]string{
		"gs://acme/go":         "{\n\"type\": \"service_account\"\n}\n",
		"azblob://acme/mirror": "sv=2026-02-06&sig=abc\n",
	} {
		file := filepath.Join(t.TempDir(), "key")
		write(t, file, key)
		flags := "--name goproxy.example.com --nodes a --bucket " + address + " --bucket-secret-key-file " + file

		settings := string(must(os.ReadFile(filepath.Join(newSetup(t, answers(t, flags)), settingsName))))
		if !strings.Contains(settings, "bucket-secret-key-file: ") || strings.Contains(settings, "access-key") {
			t.Errorf("%s: want only the secret key's file in:\n%s", address, settings)
		}

		for more, want := range map[string]string{
			" --bucket-region eu":                      "needs --bucket s3://",
			" THEN --bucket-secret-key-file IN/secret": "must have",
		} {
			if err := answers(t, flags+more).validate(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s%s: got %v, want %q", address, more, err, want)
			}
		}
	}
}

func TestDrillAcceptsLossOnlyOfDatabaseWithoutBucket(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{
		"":                            false,
		"--own-sumdb sum.example.com": true,
		"--own-sumdb sum.example.com --bucket s3://acme/go": false,
	} {
		unit := must(answers(t, threeNodes+"--backup /backup "+line).files())["modmirror-drill.service"]
		if got := strings.Contains(unit, " --force-older-head --reason no-bucket\n"); got != want {
			t.Errorf("%q: the drill accepts a loss = %v, want %v:\n%s", line, got, want, unit)
		}
	}
}

func TestWrongAnswersWriteNothing(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"--name=":                            "--name: a value is needed",
		"--name https://goproxy.example.com": "without a scheme",
		"--nodes a,b":                        "at least three",
		"--nodes a,b,A":                      "a appears twice",
		"--nodes a:3001":                     "or a port",
		"--listen-cert IN/good.crt":          "--listen-key: a value is needed",
		"--listen-key IN/good.key":           "--listen-key needs --listen-cert",
		"--git-host git.example.com":         "need HTTPS",
		"--own-sumdb sum.golang.org":         "public checksum database",
		"--own-sumdb ../sum":                 "not a host name",
		"--bucket acme":                      "--bucket",
		"--advisories all.zip":               "policy.yaml",
		"--contact a\x1bb":                   "invisible",

		withTLS + "--listen-key IN/old.key":                          "not a matching pair",
		withTLS + "--listen-cert IN/old.crt --listen-key IN/old.key": "expired",
		withTLS + "--name other.example.com":                         "does not match --name",
		withTLS + "--git-host github.com/":                           "add your organisation",
		withTLS + "--git-host *.example.com":                         "one module path",
		withTLS + "--git-host https://git.example.com":               "one module path",
		withPrivate + "--git-token-file IN/empty":                    "is empty",
		withPrivate + "--git-token-file IN/missing":                  "no such file",
		withPrivate + "--git-token-file /dev/zero":                   "not a regular file",
		withSignIn:                               "--signin-readers: a value is needed",
		withSignIn + "--signin-readers groups=*": "let in everybody",

		withPrivate + "--signin-issuer https://sso.example.com": "--signin-client-id: a value is needed; --signin-readers",

		withPrivate + "--old-proxy http://GoProxy.example.com:3000":                               "fetch from itself",
		withPrivate + "--old-proxy https://goproxy.example.com:443/go --trusted-proxies 10.0.0.2": "fetch from itself",
	} {
		parent := t.TempDir()
		_, err := Write(filepath.Join(parent, "setup"), answers(t, threeNodes+line))
		if !errors.Is(err, config.ErrUsage) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), parent) {
			t.Errorf("%q: %v, want a usage error with %q", line, err, want)
		}
		if left := must(os.ReadDir(parent)); len(left) > 0 {
			t.Errorf("%q leaves %v", line, left)
		}
	}
}

func TestWriteOverwritesNothing(t *testing.T) {
	t.Parallel()
	a := answers(t, threeNodes+"--advisories off")
	dir := newSetup(t, a)
	before := tree(t, dir)[config.TokenName]
	for _, name := range []string{dir, dir + "/", filepath.Join(dir, config.TokenName)} {
		if _, err := Write(name, a); err == nil || tree(t, dir)[config.TokenName] != before {
			t.Errorf("Write(%s) = %v, want a refusal that keeps the token", name, err)
		}
	}
}

func TestQuestions(t *testing.T) {
	t.Parallel()
	a := answers(t, "--name goproxy.example.com")
	// The questions about the key, the git token and the sign-in do not apply.
	typed := "\na, b\n a, b, c \r\n" + "\n\nnone\n\n\n" + "none\nNo\nsum.example.com\n\nit's me\n"
	var out strings.Builder
	if err := a.Ask(t.Context(), strings.NewReader(typed), &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	const want = `--name goproxy.example.com --nodes a,b,c --own-sumdb sum.example.com --contact 'it'\''s me'`
	if a.Arguments() != want || a.Advisories != DefaultAdvisories || strings.Count(out.String(), "\nnodes: ") != 3 {
		t.Errorf("the answers are %s, want %s, after:\n%s", a.Arguments(), want, &out)
	}
	newSetup(t, a)

	if err := answers(t, "").Ask(t.Context(), strings.NewReader("goproxy\n"), io.Discard); err == nil {
		t.Error("the end of the input counts as an answer")
	}
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	silent, keyboard := io.Pipe()
	defer keyboard.Close()
	if err := answers(t, "").Ask(ctx, silent, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("after an interrupt: %v", err)
	}
}
