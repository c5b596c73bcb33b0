package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

func TestPrivateCheckPassesOnlyIfClientsGetTheModule(t *testing.T) {
	if testing.Short() {
		t.Skip("runs git many times")
	}
	t.Parallel()

	const lib, model, azure = "git.test/acme/lib", "git.test/acme/model", "git.test/acme/shop/_git/cart.git"
	goMod := func(path string) map[string]string { return map[string]string{"go.mod": "module " + path + "\n"} }
	withPointer := goMod(model)
	withPointer[".gitattributes"], withPointer["a.bin"] = "*.bin filter=lfs\n", gittest.Pointer("weights")
	pointerSum := mirrortest.ZipSum(mirrortest.Zip(module.Version{Path: model, Version: "v1.0.0"}, withPointer))

	h := gittest.New(t)
	for repo, files := range map[string]map[string]string{
		"acme/lib": goMod(lib), "acme/model": withPointer, "acme/shop/_git/cart": goMod(azure),
	} {
		h.Create(repo, gittest.Commit{Files: files, Tags: []string{"v1.0.0"}})
	}
	entry := func(match, path, keys string) string {
		return fmt.Sprintf("- {match: %q, git: 'file://%s/%s'%s}\n", match, h.Dir, path, keys)
	}

	// oldProxy has v1.0.0 of lib, and passes the requests for other versions to a handler.
	oldProxy := func(others http.HandlerFunc) string {
		mux := http.NewServeMux()
		for file, body := range map[string]string{
			"list":       "v1.0.0\n",
			"v1.0.0.mod": goMod(lib)["go.mod"],
			"v1.0.0.zip": string(mirrortest.Zip(module.Version{Path: lib, Version: "v1.0.0"}, goMod(lib))),
		} {
			mux.HandleFunc("/"+lib+"/@v/"+file, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
		}
		mux.Handle("/", others)

		server := httptest.NewServer(mux)
		t.Cleanup(server.Close)
		return ", old-proxy: " + server.URL
	}
	redirect := func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "https://"+h.Addr+r.URL.Path, http.StatusMovedPermanently)
	}

	// A proxy in a directory has no @latest.
	proxyDir := t.TempDir()
	if err := os.CopyFS(proxyDir, fstest.MapFS{
		model + "/@v/list":       {Data: []byte("v1.1.0\nv1.0.0\n")},
		model + "/@v/v1.0.0.mod": {Data: []byte(goMod(model)["go.mod"])},
		model + "/@v/v1.1.0.mod": {Data: []byte(goMod(lib)["go.mod"])},
	}); err != nil {
		t.Fatal(err)
	}

	const allClear = "clients can get the module"
	plain, project := entry("git.test/*/*", "{path}", ""), entry("git.test/acme/shop/*", "acme/shop/_git/{name}", "")
	for name, tt := range map[string]struct{ path, settings, says, fails string }{
		"offline node": {path: lib, settings: plain + "offline: true\n", fails: "--offline"},
		"code of another host": {path: "git2.test/acme/lib", settings: entry("*.test/*/*", "{path}", ""),
			fails: `declares the module "` + lib},
		"other code in a directory": {path: model, settings: "- {match: git.test, upstream: 'file://" + proxyDir + "'}\n",
			says: "latest      v1.1.0\n", fails: `declares the module "` + lib},
		"old proxy that redirects": {path: lib, settings: entry("git.test/*/*", "{path}", oldProxy(redirect)),
			fails: "download mode sync"},
		"old proxy that responds itself": {path: lib, settings: entry("git.test/*/*", "{path}", oldProxy(http.NotFound)),
			says: allClear},
		"LFS files without their content": {path: model, settings: plain, says: pointerSum, fails: "`lfs: pointers`"},
		"LFS pointers":                    {path: model, settings: entry("git.test/*/*", "{path}", ", lfs: pointers"), says: allClear},
		"Azure's path with _git":          {path: azure, settings: project, fails: "`match: git.test/acme/shop/_git/*`"},
		"Azure's URL for ssh": {path: azure, settings: entry("git.test/acme/shop/*", "v3/acme/shop/{name}", ""),
			fails: "`match: git.test/acme/shop/_git/*`"},
		"Azure's path with its own entry": {path: azure, says: allClear,
			settings: project + entry("git.test/acme/shop/_git/*", "acme/shop/_git/{name}", "")},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "modmirror.yaml")
			if err := os.WriteFile(file, []byte("private:\n"+tt.settings), 0o600); err != nil {
				t.Fatal(err)
			}

			var out strings.Builder
			root := Root(config.Build{Version: "devel"})
			root.SetOut(&out)
			root.SetArgs([]string{"private", "check", tt.path, "--config", file})
			err := root.ExecuteContext(t.Context())

			if !strings.Contains(out.String(), tt.says) {
				t.Errorf("the output lacks %q:\n%s", tt.says, &out)
			}
			if (err != nil) != (tt.fails != "") || !strings.Contains(fmt.Sprint(err), tt.fails) {
				t.Errorf("error = %v, want one with %q", err, tt.fails)
			}
		})
	}

	if n := h.Connections.Load(); n > 0 {
		t.Errorf("the target of the old proxy's redirect got %d connections, want none", n)
	}
}
