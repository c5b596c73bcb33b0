//go:build slow

package week

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// offers returns a module's list and its @latest, as a node sends them. The go command would hide a
// wrong @latest behind the list. The path may begin with cached-only/.
func (w *world) offers(n *harness.Node, path string) (result, output string) {
	base := "/" + w.escape(path)
	if rest, ok := strings.CutPrefix(path, "cached-only/"); ok {
		base = "/cached-only/" + w.escape(rest)
	}

	status, list := w.get(n, base+"/@v/list")
	versions := strconv.Itoa(status)
	if status == http.StatusOK {
		versions = cmp.Or(strings.Join(strings.Fields(list), " "), "no versions")
	}

	status, latest := w.get(n, base+"/@latest")
	info := struct{ Version string }{strconv.Itoa(status)}
	if status == http.StatusOK {
		if err := json.Unmarshal([]byte(latest), &info); err != nil {
			w.T.Fatalf("GET %s/@latest = %q: %v", base, latest, err)
		}
	}
	return versions + ", latest " + info.Version, list + latest
}

// escape returns a module path or a version as it is written in a URL.
func (w *world) escape(text string) string {
	var escaped []string
	for element := range strings.SplitSeq(text, "/") {
		e, err := module.EscapeVersion(element) // unlike EscapePath, it takes any file name
		if err != nil {
			w.T.Fatal(err)
		}
		escaped = append(escaped, e)
	}
	return strings.Join(escaped, "/")
}

// download is an entry in the output of "go mod download -json".
type download struct{ Version, Sum, GoModSum, Error string }

func (w *world) download(proxy, query string) (d download) {
	r := w.runGo(proxy, "new", []string{"mod", "download", "-json", query})
	if err := json.Unmarshal([]byte(r.stdout), &d); err != nil {
		w.T.Fatalf("go mod download %s: %v\n%s%s", query, err, r.stdout, r.stderr)
	}
	return d
}

// compare downloads MODULE@QUERY from a node and from git, and says whether the version and the hashes
// are the same.
func (w *world) compare(n *harness.Node, query string) (result, output string) {
	want, ok := w.fromGit[query]
	if !ok {
		want = w.download(direct, query)
		w.fromGit[query] = want
	}
	got := w.download(w.clientURL(n), query)
	output = fmt.Sprintf("got %+v\nwant %+v", got, want)

	switch {
	case want.Error != "":
		w.T.Fatalf("GOPROXY=direct: %s", want.Error)
	case got.Error != "":
		result = strings.Join(append([]string{"fails"}, causes(got.Error)...), ", ")
	case got.Version != want.Version:
		result = got.Version + ", but direct has " + want.Version
	case got != want:
		result = got.Version + ", but direct has other hashes"
	default:
		result = got.Version + ", same hashes as direct"
	}
	return result, output
}
