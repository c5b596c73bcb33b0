package layout

import "testing"

func TestReadableName(t *testing.T) {
	for recorded, want := range map[string]string{
		"person sean.o%27brien@example.com": "person sean.o'brien@example.com",
		"person j%C3%BCrgen: all tokens":    "person jürgen: all tokens",
		"token ci":                          "token ci",
		"fe80::1%25eth0":                    "fe80::1%25eth0",
		"person %D0%B0dmin":                 "person %D0%B0dmin", // a Cyrillic letter
		"person a%E2%80%AEb%27":             "person a%E2%80%AEb%27",
		"person a%20at%20the%20edge":        "person a%20at%20the%20edge",
		"person a%C3":                       "person a%C3",
	} {
		if got := ReadableName(recorded); got != want {
			t.Errorf("ReadableName(%q) = %q, want %q", recorded, got, want)
		}
	}
}
