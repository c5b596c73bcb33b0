package lfs

import (
	"archive/zip"
	"bytes"
	"io"
	"strings"
	"testing"
)

func TestFindUnresolvedReadsAttributesAsGitDoes(t *testing.T) {
	const prefix = "example.com/m@v1.0.0/"
	pointer := "version https://git-lfs.github.com/spec/v1\noid sha256:" + strings.Repeat("a", 64) + "\nsize 7\n"

	for name, tt := range map[string]struct {
		root, nested string // .gitattributes and dir/.gitattributes
		file         string
		hasContent   bool
		want         bool
	}{
		"an extension":            {root: "*.bin filter=lfs diff=lfs merge=lfs -text\r\n", file: "dir/sub/a.bin", want: true},
		"the content":             {root: "*.bin filter=lfs", file: "a.bin", hasContent: true},
		"no attributes":           {file: "a.bin"},
		"an example in a test":    {root: "*.bin filter=lfs", file: "testdata/pointer.txt"},
		"a comment":               {root: "#* filter=lfs", file: "#a"},
		"another filter":          {root: "* filter=lfs2", file: "a.bin"},
		"unset by a later line":   {root: "*.bin filter=lfs\na.bin -filter", file: "a.bin"},
		"set by a later line":     {root: "a.bin !filter\n*.bin filter=lfs", file: "a.bin", want: true},
		"a line without a filter": {root: "*.bin filter=lfs\na.bin -text", file: "a.bin", want: true},
		"unset in a directory":    {root: "*.bin filter=lfs", nested: "* filter=", file: "dir/a.bin"},
		"set in a directory":      {nested: "/a.bin filter=lfs", file: "dir/a.bin", want: true},
		"beside that directory":   {nested: "*.bin filter=lfs", file: "other/a.bin"},
		"an anchored pattern":     {root: "sub/*.bin filter=lfs", file: "dir/sub/a.bin"},
		"a directory's name":      {root: "dir filter=lfs\ndir/ filter=lfs", file: "dir/a.bin"},
		"all below a directory":   {root: "dir/** filter=lfs", file: "dir/sub/a.bin", want: true},
		"not that name itself":    {root: "dir/** filter=lfs", file: "dir"},
		"any directories between": {root: "dir/**/a.bin filter=lfs", file: "dir/a.bin", want: true},
		"a space from lfs track":  {root: "a[[:space:]]b.bin filter=lfs", file: "a b.bin", want: true},
		"a quoted pattern":        {root: `"a b.bin" filter=lfs`, file: "a b.bin", want: true},
		"a negated class":         {root: "[!a].bin filter=lfs", file: "a.bin"},
		"a macro":                 {root: "[attr]large filter=lfs -text\n*.bin large", file: "a.bin", want: true},
	} {
		t.Run(name, func(t *testing.T) {
			text := pointer
			if tt.hasContent {
				text += "more\n"
			}

			var b bytes.Buffer
			w := zip.NewWriter(&b)
			for name, text := range map[string]string{".gitattributes": tt.root, "dir/.gitattributes": tt.nested, tt.file: text} {
				f, _ := w.Create(prefix + name)
				io.WriteString(f, text)
			}
			w.Close()
			z, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
			if err != nil {
				t.Fatal(err)
			}

			got, err := FindUnresolved(t.Context(), z, prefix)
			if err != nil || (got == tt.file) != tt.want {
				t.Errorf("got %q, %v; want %s to be found: %t", got, err, tt.file, tt.want)
			}
		})
	}
}
