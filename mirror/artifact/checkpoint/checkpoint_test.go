package checkpoint

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// The witness key and the cosignature were made by litewitness (filippo.io/torchwood v0.6.1).
const (
	vectorLog     = "sum.example.com+431c2942+ATtqJ7zOtqQtYqOo0CpvDXNlMhV3HeJDpjrASKGLWdop"
	vectorWitness = "witness.example.com+69cc81a4+BPs+VSAAfuYivrQqeBjFJTh33IeOAXo7g0Gmd760PIDM"
	vectorText    = "sum.example.com\n7\nX94E0q+rDcjTivWoEflok8dGFJodqrVFU9mvpyjeHfU=\n"
	vectorNote    = vectorText + `
— sum.example.com QxwpQvz6u8mVsKf8g8btIzWZPZuiIdtl7ACxcDe2HOQGsI2yY5qGjbtEwiBfyrRKyUTvXaFnHqXeV+mg+PpSmmR5UwM=
— witness.example.com acyBpAAAAABrLhZWESbFriMftNE11A3WpfGfX4MX7zStM0t72Ap0Y7slO4rk3NJ+PFW9cxhgizORrOb56Gd/4SuZkflP8041mlPjCQ==
`
)

func key(t *testing.T, name string) (note.Signer, note.Verifier) {
	t.Helper()
	private, public, keyErr := note.GenerateKey(rand.Reader, name)
	signer, signerErr := note.NewSigner(private)
	verifier, verifierErr := note.NewVerifier(public)
	if err := errors.Join(keyErr, signerErr, verifierErr); err != nil {
		t.Fatal(err)
	}
	return signer, verifier
}

func sign(t *testing.T, text string, s note.Signer) []byte {
	t.Helper()
	msg, err := note.Sign(&note.Note{Text: text}, s)
	if err != nil {
		t.Fatal(err)
	}
	return msg
}

func TestCheckpointOfRealWitness(t *testing.T) {
	log, err := note.NewVerifier(vectorLog)
	if err != nil {
		t.Fatal(err)
	}
	accepted := func(msg []byte) bool {
		_, err := Open(log, msg)
		return err == nil && len(Cosigners(msg, []string{vectorWitness})) == 1
	}
	if !accepted([]byte(vectorNote)) {
		t.Fatal("the checkpoint is refused")
	}
	for i := range len(vectorNote) {
		msg := []byte(vectorNote)
		msg[i] ^= 0x20
		if accepted(msg) {
			t.Errorf("accepted with byte %d changed", i)
		}
	}
}

func TestOpenCheckpoint(t *testing.T) {
	s, v := key(t, "sum.example.com")
	other, _ := key(t, "sum.example.com")
	for _, want := range []tlog.Tree{{}, {N: artifact.MaxTreeSize, Hash: tlog.Hash{1}}} {
		if got, err := Open(v, sign(t, Format(v.Name(), want), s)); got != want || err != nil {
			t.Errorf("Open = %v, %v, want %v", got, err, want)
		}
	}
	with := func(old, new string) []byte { return sign(t, strings.Replace(vectorText, old, new, 1), s) }
	for name, msg := range map[string][]byte{
		"other key":      sign(t, vectorText, other),
		"other origin":   with("sum", "log"),
		"Go tree head":   sign(t, string(tlog.FormatTree(tlog.Tree{N: 7})), s),
		"leading zero":   with("7", "07"),
		"negative size":  with("7", "-7"),
		"huge size":      with("7", fmt.Sprint(int64(artifact.MaxTreeSize+1))),
		"no size":        with("7\n", ""),
		"short root":     with("X94E", ""),
		"extension line": with("=", "=\nmore"),
		"too long":       fmt.Appendf(sign(t, vectorText, s), "— x %s\n", strings.Repeat("A", maxCheckpoint)),
	} {
		if _, err := Open(v, msg); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: Open = %v, want ErrVerification", name, err)
		}
	}
}

func TestMalformedWitnessKeys(t *testing.T) {
	keys := []string{"", "w++", vectorLog, "x" + vectorWitness, vectorWitness + "\n", strings.Replace(vectorWitness, "69cc", "69CC", 1),
		FormatWitnessKey("w", make([]byte, 31))}
	for _, name := range []string{"", "a b", "a\x1b", "\xff", strings.Repeat("a", maxWitnessName+1)} {
		keys = append(keys, FormatWitnessKey(name, make([]byte, 32)))
	}
	for _, key := range keys {
		if v, err := NewWitnessVerifier(key); v != nil || err == nil {
			t.Errorf("NewWitnessVerifier(%q) = %v, %v, want an error", key, v, err)
		}
	}
}

func TestCosigners(t *testing.T) {
	private := ed25519.NewKeyFromSeed(make([]byte, 32))
	public := private.Public().(ed25519.PublicKey)
	line := func(name string, seconds uint64, text string) string {
		sig := binary.BigEndian.AppendUint32(nil, witnessVerifier{name, public}.KeyHash())
		sig = binary.BigEndian.AppendUint64(sig, seconds)
		sig = append(sig, ed25519.Sign(private, fmt.Appendf(nil, "cosignature/v1\ntime %d\n%s", int64(seconds), text))...)
		return "— " + name + " " + base64.StdEncoding.EncodeToString(sig) + "\n"
	}
	a, alias := FormatWitnessKey("a", public), FormatWitnessKey("alias", public)
	for name, tt := range map[string]struct {
		lines string
		want  []string
	}{
		"two cosignatures":   {line("a", 1, vectorText) + line("a", 2, vectorText), []string{a, vectorWitness}},
		"two names":          {line("a", 1, vectorText) + line("alias", 1, vectorText), []string{a, vectorWitness}},
		"second name only":   {line("alias", 1, vectorText), []string{alias, vectorWitness}},
		"other text":         {line("a", 1, "other\n"), []string{vectorWitness}},
		"time out of range":  {line("a", 1<<63, vectorText), []string{vectorWitness}},
		"short cosignature":  {line("a", 1, vectorText)[:len("— a ")+8] + "\n", []string{vectorWitness}},
		"note over the size": {"— x " + strings.Repeat("A", maxCheckpoint) + "\n", nil},
	} {
		if got := Cosigners([]byte(vectorNote+tt.lines), []string{a, a, alias, "malformed", vectorLog, vectorWitness}); !slices.Equal(got, tt.want) {
			t.Errorf("%s: Cosigners = %q, want %q", name, got, tt.want)
		}
	}
}
