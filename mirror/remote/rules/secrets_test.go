package rules

import (
	"strings"
	"testing"

	"modmirror/mirror/auth/private"
)

func TestCorrectionsMakeFingerprintsExact(t *testing.T) {
	const secret, similar, unlisted, public = "corp.example/secret", "corp.example/tools", "old.example/m", "example.com/m"
	list := private.Refused("corp.example/[rs]*")
	isSecret := func(path string) bool { return list.IsConfigured(path) || path == unlisted }

	sent := Rules{Withheld: list.Fingerprints()}
	sent.Corrections = Correct(sent.Withheld, []string{secret, similar, unlisted, public}, isSecret)
	body, err := sent.Encode()
	if err != nil || strings.Contains(string(body), "example") {
		t.Fatalf("Encode() = %s, %v, want rules without a module path", body, err)
	}
	received, err := Decode(body)
	if err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]bool{
		secret: true, unlisted: true, similar: false, public: false,
		"corp.example/Tools":   false,
		"corp.example/retired": true, // only the edge's older feed has it
	} {
		if got := received.IsSecret(path); got != want {
			t.Errorf("IsSecret(%q) = %v, want %v", path, got, want)
		}
	}

	if old := (Rules{Withheld: sent.Withheld}); old.IsSecret(similar) {
		t.Errorf("rules without corrections hide the public %s", similar)
	}
}
