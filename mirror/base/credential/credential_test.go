package credential

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Files are accepted in the forms that people, Windows editors and Kubernetes write.
func TestFilesAsPeopleSaveThem(t *testing.T) {
	utf16le := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune("t0ken\r\n")) {
		utf16le = binary.LittleEndian.AppendUint16(utf16le, u)
	}
	long := strings.Repeat("ghs_x.-~+/=", 1000)
	netrc := "machine other.example login x password wrong\nmachine proxy.example login ci password t0ken\n"
	basic := Basic("ci", "t0ken")
	for name, test := range map[string]struct {
		text  string
		netrc bool
		want  Login
	}{
		"plain":                  {"t0ken", false, Bearer("t0ken")},
		"with lines after it":    {"t0ken\n\n  \n", false, Bearer("t0ken")},
		"byte-order mark, CRLF":  {"\ufeff\r\nt0ken\r\n", false, Bearer("t0ken")},
		"UTF-16":                 {string(utf16le), false, Bearer("t0ken")},
		"long":                   {long, false, Bearer(long)},
		"other letters":          {"pässwört : \"#'", false, Bearer("pässwört : \"#'")},
		"netrc":                  {netrc, true, basic},
		"netrc, CRLF":            {strings.ReplaceAll(netrc, "\n", "\r\n"), true, basic},
		"netrc, other order":     {"machine Proxy.Example\n\tpassword t0ken\n\tlogin ci\nmachine proxy.example login b password c\n", true, basic},
		"netrc, default":         {"machine other.example login x password wrong\ndefault login ci password t0ken", true, basic},
		"netrc, comment, macro":  {"# machine proxy.example login a password b\nmacdef init\nmachine proxy.example login a password b\n\n" + netrc, true, basic},
		"netrc, first of two":    {netrc + "machine proxy.example login ci password wrong", true, basic},
		"netrc, machine of none": {"machine proxy.example\nmachine proxy.example password t0ken login ci", true, basic},
	} {
		file := filepath.Join(t.TempDir(), "secret")
		write(t, file, test.text)
		files := Files{Token: file}
		if test.netrc {
			files = Files{Netrc: file}
		}
		f, err := Open(files, "proxy.example", nil)
		if err != nil || f.Login() != test.want {
			t.Errorf("%s: another credential, %v", name, err)
		}
	}
}

func TestFilesWithoutCredential(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "secret")
	for text, want := range map[string]string{
		"": "it is empty", " \r\n\t": "it is empty", "s3cret\ns3cret": "several lines", "s3cret\x00": "not text", "s3cret\xfc": "not text", strings.Repeat("s3cret", 1<<20): "more than",
	} {
		write(t, file, text)
		if _, err := Open(Files{User: "u", Password: file}, "h.example", nil); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), file) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%.20q: %v, want %q", text, err, want)
		}
	}
	write(t, file, "machine other.example login a password s3cret")
	if _, err := Open(Files{Netrc: file}, "h.example", nil); err == nil || !strings.Contains(err.Error(), "machine h.example login") || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("a netrc file for another host: %v", err)
	}
	if _, err := Open(Files{Token: dir + "/none"}, "h.example", nil); err == nil || strings.Count(err.Error(), dir) != 1 {
		t.Errorf("no file: %v", err)
	}
}

// A changed credential is used at once, even if the file is replaced as in Kubernetes. While the
// file is unusable, the last good credential is used.
func TestCredentialChanges(t *testing.T) {
	dir := t.TempDir()
	for _, version := range []string{"1", "2"} {
		if err := os.Mkdir(filepath.Join(dir, version), 0o700); err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(dir, version, "token"), "s3cret"+version)
	}
	current, next := filepath.Join(dir, "current"), filepath.Join(dir, "next")
	if err := os.Symlink("1", current); err != nil {
		t.Skip(err)
	}
	var out bytes.Buffer
	f, err := Open(Files{Token: filepath.Join(current, "token")}, "", slog.New(slog.NewTextHandler(&out, nil)))
	if err != nil || f.Login() != Bearer("s3cret1") {
		t.Fatal("the first credential is not used", err)
	}
	if err := os.Symlink("2", next); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(next, current); err != nil {
		t.Fatal(err)
	}
	if f.Login() != Bearer("s3cret2") {
		t.Error("the old credential is used")
	}
	write(t, filepath.Join(dir, "2", "token"), "")
	for range 3 {
		if f.Login() != Bearer("s3cret2") {
			t.Error("an empty file takes the credential away")
		}
	}
	if text := out.String(); strings.Count(text, "\n") != 2 || strings.Contains(text, "s3cret") {
		t.Errorf("the log is\n%s", text)
	}
}

func TestLoginIsNotPrinted(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewJSONHandler(&out, nil))
	for _, l := range []Login{Basic("us3r", "s3cret"), Bearer("s3cret")} {
		log.Info("x", "login", l, "in", struct{ L Login }{l})
		fmt.Fprintf(&out, "%v %+v %#v %s %q %x %d %v", l, l, l, l, l, l, l, []any{&l, struct{ L Login }{l}})
		if text := out.String(); strings.Contains(text, "s3cret") || strings.Contains(text, "us3r") || strings.Contains(text, fmt.Sprintf("%x", "s3cret")) {
			t.Errorf("a login is printed: %s", text)
		}
		if !l.AppearsIn("bad header "+l.Authorization()) || !l.AppearsIn("s3cret") || l.AppearsIn("something else") || (Login{}).AppearsIn("x") {
			t.Error("In does not find the secret, or finds it where it is not")
		}
	}
	if !Basic("u", "a b/c").AppearsIn("?password=a+b%2Fc") || !Basic("t0ken", "").AppearsIn("t0ken") {
		t.Error("In does not find the secret in a URL, or as a user")
	}
}
