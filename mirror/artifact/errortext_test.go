package artifact

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestPublicText(t *testing.T) {
	for in, want := range map[string]string{
		"checksum mismatch: upstream h1:4733+a/b=, sumdb h1:12/34+x=": "checksum mismatch: upstream h1:4733+a/b=, sumdb h1:12/34+x=",
		"checksum mismatch: upstream h1://33+a/b=, sumdb h1:////+x=":  "checksum mismatch: upstream h1://33+a/b=, sumdb h1:////+x=",
		"git+ssh://me:pw@p.corp/a and HTTPS://p.corp/b":               "git+the source and the source",
		"proxyconnect: socks5://u:p@10.0.0.1:1080: refused":           "proxyconnect: the source: refused",
		"Get \"http://10.0.0.5:80/x\": dial tcp 10.0.0.5:80: refused": "cannot connect to the source: refused",
		"https://p.corp/a: https://p.corp/a/@v/list: 404 Not Found":   "the source: 404 Not Found",
		"dial tcp: lookup proxy.corp on 10.0.0.2:53: no such host":    "cannot connect: no such host",
		"dial tcp: lookup proxy.corp: no such host":                   "cannot connect: no such host",
		"module lookup disabled by GOPROXY=off":                       "module lookup disabled by GOPROXY=off",
		"dial tcp [::1]:443: refused":                                 "cannot connect: refused",
		"write /var/lib/x/y: no space":                                "write (file): no space",
		"rename /data/tmp/a /data/blobs/b: no space":                  "rename (file): no space",
		`path "/a/../b" is not clean`:                                 `path "/a/../b" is not clean`,
		"lookup response has the record id":                           "lookup response has the record id",
		"m@v1.0.0: not held: file does not exist":                     "m@v1.0.0: not held",
		"m@v1.0.0: quorum lost: unavailable: file does not exist":     "m@v1.0.0: quorum lost",
		`path "/a/../b" is not clean: bad request`:                    `path "/a/../b" is not clean`,
		"m is private here: refused by policy":                        "m is private here",
		"no response for 30s: context deadline exceeded: unavailable": "no response for 30s",
		"example.com/m/v2@v2.0.0 zip: a\x1b[31m\nb":                   "example.com/m/v2@v2.0.0 zip: a[31m b",
		"go.mod:5: usage: require":                                    "go.mod:5: usage: require",
		`path "logs/app.log.10:20": invalid char ':'`:                 `path "logs/app.log.10:20": invalid char ':'`,
		"go.mod.corp:443, git1.3rd:22, 127.1:80 and localhost:1":      "(address), (address), (address) and (address)",
		"node.10.0.0.5:80 and [::ffff:10.0.0.5]:80":                   "node.(address) and (address)",
		"192.0.2.10/acme/lib@v1.0.0: 192.0.2.10 refused":              "192.0.2.10/acme/lib@v1.0.0: (address) refused",
		"the entry 192.0.2.10/*/* fails":                              "the entry 192.0.2.10/*/* fails",
		"10.0.0.0/8, 10.0.0.5:80/x and s3://10.0.0.5/x":               "(address)/8, (address)/x and s3://(address)/x",
		"proxy.corp:8080 refused":                                     "(address) refused",
	} {
		if got := PublicText(errors.New(in), 420); got != want {
			t.Errorf("PublicText(%q) = %q, want %q", in, got, want)
		}
	}
	if got := PublicText(errors.New(strings.Repeat("ä", 10000)), 420); len(got) > 420 {
		t.Errorf("PublicText returns %d bytes", len(got))
	}
}

// URLs, addresses and control characters never reach a client, whatever surrounds them.
func FuzzPublicText(f *testing.F) {
	for _, s := range []string{"", ": ", "Get \"", "\n", "\x1b[31m", "x", "é", "://", "[", "h1:", "@", "1.", "\u202e", "%"} {
		f.Add(s, " ", "secret")
		f.Add("dial tcp ", s, "s3")
	}
	urls := regexp.MustCompile(`(?i)(https?|file|ssh|socks5)://\S`)
	address := regexp.MustCompile(`\b10\.11\.12\.13\b|fd00::1:2`)
	f.Fuzz(func(t *testing.T, before, after, secret string) {
		secret = "pw" + strings.Map(func(r rune) rune {
			if r >= '0' && r <= '9' || r >= 'a' && r <= 'z' {
				return r
			}
			return -1
		}, secret) + "pw"
		text := before + " https://user:" + secret + "@p.example/x " + after + " 10.11.12.13:80 and [fd00::1:2]:443 " + before + "\x1b" + after
		got := PublicText(errors.New(text), 400)
		if strings.Contains(got, secret) && !strings.Contains(before+after, secret) || urls.MatchString(got) {
			t.Errorf("PublicText(%q) = %q shows a URL", text, got)
		}
		if address.MatchString(got) && !address.MatchString(before+after) {
			t.Errorf("PublicText(%q) = %q shows an address", text, got)
		}
		if len(got) > 400 || !utf8.ValidString(got) || strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsGraphic(r) }) {
			t.Errorf("PublicText(%q) = %q is not fit for a terminal", text, got)
		}
	})
}

func TestExplainGivesOneSentenceAndAnAction(t *testing.T) {
	for _, tt := range []struct{ class, text, want string }{
		{"no quorum", "no garbage is collected: unavailable: there is no leader: " + ErrNoQuorum.Error(),
			"no garbage is collected: the cluster has no quorum; " +
				"start or reconnect the nodes that modmirror cluster status lists as unreachable"},
		{"unavailable", "the node stops: unavailable: unavailable", "the node stops; see modmirror status"},
		{"absent", "no such token", "no such token"},
	} {
		err := ClassError(tt.class, tt.text)
		if got := Explain(err); got.Error() != tt.want || !errors.Is(got, err) {
			t.Errorf("Explain(%q) = %q, want %q of the same class", tt.text, got, tt.want)
		}
	}
}
