package guard

import (
	"context"
	"fmt"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/auth/private"
)

// oneInfo is a catalog in which all versions have the same info.
type oneInfo struct {
	Catalog
	body []byte
}

func (c oneInfo) Info(context.Context, module.Version) ([]byte, error) { return c.body, nil }

// A version that an older release has read through a page gets its alias from the URL.
func TestAliasOfAnOlderInfo(t *testing.T) {
	list, err := private.New(private.Entry{Match: "git.test", Served: true, Kind: private.FromGit, Pages: true},
		private.Entry{Match: "git.test/mapped", Served: true, Kind: private.FromGit})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ path, url, subdir, want string }{
		{"git.test/shop/x", "https://git.test/hr/pay.git", "", "git.test/hr/pay"},
		{"git.test/shop/x/v2", "https://git.test/hr/pay", "sub", "git.test/hr/pay/sub/v2"},
		{"git.test/Shop/x.git/sub/v2", "https://git.test/shop/x", "sub", ""},
		{"git.test/shop/v2", "https://git.test/shop/v2.git", "", ""},
		{"git.test/shop/x", "https://git.test/scm/shop/x.git", "", ""},
		{"git.test/shop/x", "https://other.test/hr/pay", "", ""},
		{"git.test/shop/x", "", "", ""},
		{"git.test/mapped", "https://git.test/hr/pay", "", ""},
	} {
		body := fmt.Appendf(nil, `{"Version":"v1.0.0","Origin":{"URL":%q,"Subdir":%q}}`, tt.url, tt.subdir)
		g := New(Config{Private: list, Catalog: oneInfo{body: body}})
		if alias, err := g.AliasOf(t.Context(), module.Version{Path: tt.path, Version: "v1.0.0"}); alias.Path != tt.want || err != nil {
			t.Errorf("%s from %s: %+v, %v; want %q", tt.path, tt.url, alias, err, tt.want)
		}
	}
}
