package git

import (
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/mirrortest"
)

// The go command gives a nested module the LICENSE at the root of its repository. Without it, the zip
// would not match the go.sum of a client that has used GOPROXY=direct.
func TestNestedModuleInheritsTheLicenceOfItsRepository(t *testing.T) {
	t.Parallel()
	const root = "github.com/acme/app"
	r := newRig(t)
	r.commit("acme/app", "early/go.mod: module "+root+"/early", "early/v1.0.0")
	r.commit("acme/app", `
		LICENSE: of the repository
		NOTICE: stays at the root
		sub/go.mod: module `+root+`/sub
		v2/go.mod: module `+root+`/v2
		own/go.mod: module `+root+`/own
		own/LICENSE: of the module
		own/deep/go.mod: module `+root+`/own/deep`,
		"sub/v1.0.0", "v2.0.0", "own/v1.0.0", "own/deep/v1.0.0")
	s := r.source()

	for _, tt := range []struct{ name, dir, version, licence string }{
		{name: "a module without a licence", dir: "sub", version: "v1.0.0", licence: "of the repository"},
		{name: "a major version in a directory", dir: "v2", version: "v2.0.0", licence: "of the repository"},
		{name: "a module with its own licence", dir: "own", version: "v1.0.0", licence: "of the module"},
		{name: "a module below that one", dir: "own/deep", version: "v1.0.0", licence: "of the repository"},
		{name: "a tag from before the licence", dir: "early", version: "v1.0.0"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			mv := module.Version{Path: root + "/" + tt.dir, Version: tt.version}
			files := map[string]string{"go.mod": "module " + mv.Path + "\n"}
			if tt.licence != "" {
				files["LICENSE"] = tt.licence + "\n"
			}
			want := mirrortest.ZipSum(mirrortest.Zip(mv, files))

			if got, err := s.fetch(t, "app/"+tt.dir, tt.version); got != want || err != nil {
				t.Errorf("the zip of %s has the hash %s, %v; want %s, that of the files %q", mv, got, err, want, files)
			}
		})
	}
}
