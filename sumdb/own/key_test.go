package own

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

const name = "sum.example.com/v1"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newKey(t *testing.T) (k *Key, text string) {
	k, err := CreateKey(name, filepath.Join(t.TempDir(), "key"), "")
	check(t, err)
	data, err := os.ReadFile(k.File)
	check(t, err)
	return k, string(data)
}

func TestCreateKey(t *testing.T) {
	k, _ := newKey(t)
	if info, err := os.Stat(k.File); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat = %v, %v", info, err)
	}
	if _, err := CreateKey(name, k.File, ""); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a second key in the same file: %v", err)
	}
	for _, bad := range []string{"", "a b", "a+b", "https://a.example", "a.example/", "a.example/tile", "a.example/../b", "$(id)", "Sum.golang.org"} {
		if _, err := CreateKey(bad, k.File+"2", ""); err == nil {
			t.Fatalf("the name %q is accepted", bad)
		}
	}
	if _, err := ReadKeys([]string{k.File, k.File}); err == nil {
		t.Error("two keys with one name are accepted")
	}
}

func TestKeyFileSpellings(t *testing.T) {
	k, text := newKey(t)
	lines := strings.Split(text, "\n")
	secret := lines[0]
	slices.Reverse(lines)
	for how, saved := range map[string]string{
		"Windows":   "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"),
		"CR only":   strings.ReplaceAll(text, "\n", "\r"),
		"reordered": "# a comment\n" + strings.Join(lines, " \n"),
		"UTF-16":    "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00",
	} {
		check(t, os.WriteFile(k.File, []byte(saved), 0o600))
		err := k.claim(artifact.OwnState{Cluster: "one"})
		if got, readErr := ReadKey(k.File); err != nil || readErr != nil || got.Verifier != k.Verifier || got.Cluster != "one" {
			t.Errorf("%s: claim = %v, ReadKey = %+v, %v", how, err, got, readErr)
		}
	}
	for _, bad := range []string{"", k.Verifier, secret[:len(secret)-4], text + text, secret + " x", "created " + secret} {
		check(t, os.WriteFile(k.File, []byte(bad), 0o600))
		if _, err := ReadKey(k.File); err == nil || strings.Contains(err.Error(), secret[len(secret)-20:len(secret)-4]) {
			t.Errorf("ReadKey of %q = %v", bad, err)
		}
	}
}

func TestKeyBelongsToOneCluster(t *testing.T) {
	for how, tt := range map[string]struct {
		line      string
		age       time.Duration
		refounded time.Time
		used      bool
		want      error
	}{
		"new":                    {},
		"newer than a restore":   {refounded: time.Now().Add(-time.Hour)},
		"old, of this cluster":   {line: "cluster one", age: 9 * newKeyAge},
		"of another cluster":     {line: "cluster two\ncluster one", want: errRefusal},
		"put back after its use": {used: true, want: errRefusal},
		"old":                    {age: 2 * newKeyAge, want: errRefusal},
		"the clock jumped back":  {age: -time.Hour, want: errRefusal},
		"older than a restore":   {age: time.Hour, refounded: time.Now(), want: errRefusal},
	} {
		k, text := newKey(t)
		if tt.used {
			check(t, os.WriteFile(k.headFilePrefix()+"NODE.head", nil, 0o600))
		}
		k.created = k.created.Add(-tt.age)
		check(t, os.WriteFile(k.File, []byte(text+tt.line), 0o600))
		if err := k.claim(artifact.OwnState{Cluster: "one", Refounded: tt.refounded}); !errors.Is(err, tt.want) || err != nil && !strings.HasSuffix(err.Error(), adviceNewName) {
			t.Errorf("%s: claim = %v, want %v", how, err, tt.want)
		}
		if err := k.claim(artifact.OwnState{Cluster: "three"}); tt.want == nil && !errors.Is(err, errRefusal) {
			t.Errorf("%s: claim of a second cluster = %v", how, err)
		}
	}
}
