package words

import "testing"

func TestBestFit(t *testing.T) {
	for text, want := range map[string]Fit{
		"":            None,
		"catalog":     Fragment,
		"ölog":        Fragment,
		"a.io/logrus": Start,
		"login":       Start,
		"log15":       Whole,
		"go-log/v2":   Whole,
		"blog logs":   Whole,
		"logging.":    Whole,
	} {
		if got := Best(text, "log"); got != want {
			t.Errorf("Best(%q, log) = %d, want %d", text, got, want)
		}
	}
}

func TestStem(t *testing.T) {
	for word, want := range map[string]string{
		"revoking": "revok", "eviction": "evict", "keys": "key", "tls": "tls", "--voters": "--voters", "": "",
		"differs": "differ", "headers": "header",
	} {
		if got := Stem(word); got != want {
			t.Errorf("Stem(%q) = %q, want %q", word, got, want)
		}
	}
}
