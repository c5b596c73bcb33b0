package pages

import "testing"

func TestReadmeLinksAreRelativeToTheRepository(t *testing.T) {
	s := newCodeSite(t)
	for _, c := range []struct{ module, link, want string }{
		{"a.org/r@v1.0.0", "/p.go", "/src/a.org/r@v1.0.0/p.go"},
		{"a.org/r/sub@v1.0.0", "/sub/p.go", "/src/a.org/r/sub@v1.0.0/p.go"},
		{"a.org/r/dir@v1.0.0", "/dir", "/src/a.org/r/dir@v1.0.0/"},
		{"a.org/r/up@v1.0.0", "../up/p.go#L1", "/src/a.org/r/up@v1.0.0/p.go#L1"},
		{"a.org/r/x/y@v1.0.0", "/x/y/p.go", "/src/a.org/r/x/y@v1.0.0/p.go"},
		{"a.org/r/sub/v2@v2.0.0", "/sub/p.go", "/src/a.org/r/sub/v2@v2.0.0/p.go"},
		{"a.org/r/sub/v3@v3.0.0", "/sub/v3/p.go", "/src/a.org/r/sub/v3@v3.0.0/p.go"},
		{"github.com/o/r/v2@v2.0.0", "/v2/p.go", "/src/github.com/o/r/v2@v2.0.0/p.go"},
		{"github.com/o/r/sub@v1.0.0", "/sub/p.go", "/src/github.com/o/r/sub@v1.0.0/p.go"},

		{"github.com/o/r/own@v1.0.0", "/README.md#a", "https://github.com/o/r/blob/HEAD/README.md#a"},
		{"github.com/o/r/up@v1.0.0", "../other", "https://github.com/o/r/blob/HEAD/other"},
		{"github.com/o/r@v1.0.0", "../../issues", "https://github.com/o/r/issues"},
	} {
		s.Add(c.module, map[string]string{"README.md": "[link](" + c.link + ")", "p.go": "package p"})
		s.want("", "/src/"+c.module+"/", 200, c.want+`">link</a>`)
	}

	s.Add("a.org/r/out@v1.0.0", map[string]string{"README.md": "[link](/other/p.go)", "p.go": "package p"})
	s.want("", "/src/a.org/r/out@v1.0.0/", 200, "<a>link</a>")
}

func TestPicturesOfAVanityPathComeFromItsZipOnceTheRepositoryIsKnown(t *testing.T) {
	s := newCodeSite(t)
	v := s.Add("a.org/age@v1.0.0", map[string]string{
		"README.md": "![own](https://github.com/O/age/blob/main/logo.svg) ![fork](https://github.com/p/age/blob/main/logo.svg)",
		"logo.svg":  "<svg/>",
	})
	s.want("", "/pkg/a.org/age", 200, `<span class="image">own`)

	v.Info = []byte(`{"Origin": {"URL": "https://github.com/o/age.git"}}`)
	for _, page := range []string{"/pkg/a.org/age", "/src/a.org/age@v1.0.0/"} {
		s.want("", page, 200, `/modules/a.org/age@v1.0.0/logo.svg" alt="own"`, `<span class="image">fork`)
	}
}

func TestPicturesAtTheModulesOwnRepositoryComeFromItsZip(t *testing.T) {
	s := newCodeSite(t)
	for _, c := range []struct {
		module, src string
		isShown     bool
	}{
		{"github.com/O/r@v1.0.0", "https://raw.githubusercontent.com/o/r/main/img/a%20b.svg", true},
		{"github.com/o/r/v2@v2.0.0", "https://raw.githubusercontent.com/o/r/refs/heads/main/img/a%20b.svg", true},
		{"github.com/o/r/sub@v1.0.0", "https://github.com/o/r/blob/main/sub/img/a%20b.svg?raw=true", true},
		{"git.a.org/o/r@v1.0.0", "https://git.a.org/o/r/raw/branch/main/img/a%20b.svg", true},
		{"git.a.org/o/g/r@v1.0.0", "https://git.a.org/o/g/r/-/raw/main/img/a%20b.svg", true},
		{"github.com/o/r2@v1.0.0", "https://raw.githubusercontent.com/o/r/main/img/a%20b.svg", false},
		{"github.com/o/r3@v1.0.0", "https://a.org/img/a%20b.svg", false},
	} {
		s.Add(c.module, map[string]string{"README.md": "![chart](" + c.src + ")", "img/a b.svg": "<svg/>"})
		want := `<span class="image">chart`
		if c.isShown {
			want = "/modules/" + c.module + `/img/a%20b.svg" alt="chart"`
		}
		s.want("", "/src/"+c.module+"/", 200, want)
	}
}
