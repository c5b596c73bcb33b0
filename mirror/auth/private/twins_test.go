package private

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestTwins(t *testing.T) {
	git := func(match, url, dir string) Entry {
		return Entry{Match: match, Served: true, Kind: FromGit, Location: NewLocation(url, dir)}
	}
	l, err := New(
		git("git.test/*/*", "https://git.test/scm/{path}.git", ""),
		git("go.test/sdk", "ssh://git@git.test:7999/shop/SDK.git", ""),
		git("go.test/api", "ssh://git@git.test/shop/mono.git", "lang/go"),
		git("short.test/*", "https://github.com/acme/{path}-go", ""),
		git("az.test/acme/shop/*", "https://az.test/acme/shop/_git/{name}", ""),
		git("go.test/cart", "https://az.test/acme/shop/_git/Cart", ""),
		git("long.test/team/*", "https://git.test/scm/pay/{name}.git", ""),
		git("bb.test/scm", "", ""),
		git("go.test/bb", "https://bb.test/scm/shop/bb.git", ""),
		git("github.com/acme", "", ""),
		Entry{Match: "github.com/acme/proxied-go", Served: true})
	if err != nil {
		t.Fatal(err)
	}

	for a, b := range map[string]string{
		"go.test/sdk":             "git.test/shop/sdk",
		"go.test/sdk/tools/v2":    "git.test/shop/sdk/tools/v2",
		"go.test/api/v3":          "git.test/shop/mono/lang/go/v3",
		"short.test/log/zap":      "github.com/acme/log-go/zap",
		"go.test/bb":              "bb.test/scm/shop/bb",
		"go.test/cart/api/v2":     "az.test/acme/shop/cart/api/v2",
		"long.test/team/bill":     "git.test/pay/bill",
		"az.test/acme/shop/other": "",
		"git.test/shop/sdk2":      "",
		"git.test/shop/mono":      "",
		"github.com/acme/log":     "",
		"short.test/proxied":      "",
		"example.com/public":      "",
	} {
		if got := strings.Join(l.Twins(a), " "); got != b {
			t.Errorf("Twins(%s) = %q, want %q", a, got, b)
		}
		if got := strings.Join(l.Twins(b), " "); b != "" && got != a {
			t.Errorf("Twins(%s) = %q, want %q", b, got, a)
		}
	}
}

func TestGitHosts(t *testing.T) {
	var entries []Entry
	for i, url := range []string{"https://Git.test:8443/{path}.git", "ssh://git@git.test/sdk.git", "file:///srv/{path}.git",
		"", "http://other.test/{path}"} {
		entries = append(entries, Entry{Match: fmt.Sprint("go.test/m", i), Served: true, Kind: FromGit, Location: NewLocation(url, "")})
	}
	l, err := New(entries...)
	if err != nil {
		t.Fatal(err)
	}

	if got, want := slices.Sorted(slices.Values(l.GitHosts())), []string{"git.test", "other.test"}; !slices.Equal(got, want) {
		t.Errorf("GitHosts() = %q, want %q", got, want)
	}
}
