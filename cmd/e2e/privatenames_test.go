package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// secretWord is part of every private name in these tests.
const secretWord = "takeover"

// writeBelow is like g.Write, and also creates the file's directory.
func writeBelow(g airGap, name, text string) string {
	g.T.Helper()
	if err := os.MkdirAll(filepath.Dir(g.file(name)), 0o700); err != nil {
		g.T.Fatal(err)
	}
	return g.Write(name, text)
}

// commandsWithModule returns, for each command that takes module names, arguments that name mv.
func commandsWithModule(g airGap, mv module.Version) map[string][]string {
	dir := strings.ReplaceAll(mv.Path, "/", "-")
	project := filepath.Dir(writeBelow(g, dir+"/app/go.mod", fmt.Sprintf("module app\n\nrequire %s %s\n", mv.Path, mv.Version)))
	writeBelow(g, dir+"/app/go.sum", fmt.Sprintf("%s v0.9.0/go.mod %s\n", mv.Path, emptyHash))
	builds := []string{project, mv.String(), mv.Path + "/cmd/...@latest", "--platform=none"}

	gomod := "module " + mv.Path + "\n"
	source := filepath.Dir(writeBelow(g, dir+"/source/go.mod", gomod))
	writeBelow(g, dir+"/proxy"+harness.ArtifactPath(mv, artifact.Mod), gomod)
	writeBelow(g, dir+"/proxy"+harness.ArtifactPath(mv, artifact.Zip),
		string(mirrortest.Zip(mv, map[string]string{"go.mod": gomod})))
	policy := writeBelow(g, dir+"/policy.yaml", fmt.Sprintf("rules: [{deny: %s, versions: v0.1.0, reason: old}]", mv.Path))

	return map[string][]string{
		"warm":           builds,
		"export":         append([]string{g.file(dir + ".tar"), "--with-private=*"}, builds...),
		"import":         {g.file(dir + "/proxy")},
		"publish":        {"v1.1.0", source, "--include=go.mod"},
		"prove":          {mv.String()},
		"list":           {mv.String()},
		"who":            {mv.String()},
		"affected":       {mv.String()},
		"wanted":         {mv.Path},
		"blocks":         {"--recheck", mv.Path},
		"doctor":         {"--module", mv.Path},
		"policy test":    {policy},
		"policy apply":   {policy},
		"private check":  {mv.Path},
		"private adopt":  {mv.String()},
		"private disown": {mv.String()},
		"token add":      {dir, "--read", mv.Path},
		"waiver request": {mv.Path + "@v0.1.0", "--reason=urgent"},
		"remove":         {mv.Path + "@v0.2.0", "--reason=leak", "--yes"},
	}
}

const emptyHash = "h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="

func TestNoCommandSendsAPrivateNameToAPublicSource(t *testing.T) {
	t.Parallel()
	g := airGap{harness.NewCompany(t, 0)}
	served := g.AddPrivate("open/" + secretWord)
	refused := module.Version{Path: "hr.example.test/" + secretWord, Version: "v1.0.0"}
	onlyInGoEnv := module.Version{Path: "git.example.test/" + secretWord, Version: "v1.0.0"}
	for _, configDir := range []string{".config", "Library/Application Support"} {
		writeBelow(g, configDir+"/go/env", "GOPRIVATE=git.example.test,"+harness.CompanyHost+"\n")
	}
	g.Start(g.PrivateFlag("hr.example.test"))

	outputs := map[string]string{}
	for _, mv := range []module.Version{served, refused, onlyInGoEnv} {
		commands := commandsWithModule(g, mv)
		for _, command := range slices.Sorted(maps.Keys(commands)) {
			args := slices.Concat(strings.Fields(command), commands[command], []string{"--data-dir", g.Data})
			out, code := g.Site.RunWithExitCode(args...)
			outputs[command+" "+mv.Path] = fmt.Sprintf("exit code %d\n%s", code, out)
			if code == exitUsage {
				t.Errorf("modmirror %s did not run: %s", command, out)
			}
			if g.UpstreamRequests(secretWord) > 0 || g.DB.Count("lookup") > 0 {
				t.Fatalf("modmirror %s has sent %s to a public source:\n%s", command, mv.Path, out)
			}
		}
	}

	g.WantContains(outputs["warm "+onlyInGoEnv.Path], "exit code 0", "skipped "+onlyInGoEnv.String())
	g.WantContains(outputs["export "+onlyInGoEnv.Path], "exit code 1", "GOPRIVATE")
	g.WantContains(outputs["waiver request "+onlyInGoEnv.Path], "exit code 1", "matches your GOPRIVATE")
	g.WantContains(outputs["waiver request "+served.Path], "exit code 0")
	g.WantContains(g.wantExit(exitOK, "warm", served.String(), "--data-dir", g.Data), "0 failed")
	g.WantContains(g.export(exitOK, "served.tar", served.String(), "--with-private=*"), "of which 1 private")

	t.Run("the list of commands is complete", func(t *testing.T) {
		tested := commandsWithModule(g, served)
		usage := regexp.MustCompile(`modmirror ([a-z -]+) [^\n` + "`" + `]*(MODULE|PATTERN)`)
		found := usage.FindAllStringSubmatch(harness.ReadFile(t, "../../docs/reference.md"), -1)
		if len(found) == 0 {
			t.Fatal("the reference has no command that takes a module")
		}
		for _, m := range found {
			if tested[m[1]] == nil {
				t.Errorf("modmirror %s takes a module name, and is not tested", m[1])
			}
		}
	})
}

func TestRequireLoginHidesPrivatePatterns(t *testing.T) {
	t.Parallel()
	g := airGap{harness.NewCompany(t, 0)}
	pattern := "git.example.test/" + secretWord
	node := g.Start(g.PrivateFlag(fmt.Sprintf("{match: %s, upstream: %q}", pattern, g.Vault.URL())), "--require-login")
	token := g.AddReadToken("prometheus", "example.com")

	for _, p := range []*harness.Process{node, harness.CompanyLogin(node, "wrong")} {
		for _, path := range []string{"/metrics", "/status", "/", "/health", "/index", "/readyz?writes", "/signin",
			"/manual", "/robots.txt", "/vulndb/index/modules.json", api.ShowSetup.Path} {
			if _, body := g.Get(p, path); strings.Contains(body, secretWord) || strings.Contains(body, harness.CompanyHost) {
				t.Errorf("%s names a private pattern without a valid token:\n%s", path, body)
			}
		}
	}

	// The alerts still tell the entries apart.
	g.WantResponse(node, "/metrics", http.StatusOK, `modmirror_private_upstream_silent{match="entry 3"} 0`)
	g.WantResponse(harness.CompanyLogin(node, token), "/metrics", http.StatusOK,
		`modmirror_private_upstream_silent{match="`+pattern+`"} 0`)
}

func TestBundleWithoutRulesCarriesRemovals(t *testing.T) {
	t.Parallel()
	g := airGap{harness.NewCompany(t, 0)}
	lib, denied, secret := g.AddPublic("lib"), g.AddPublic("denied"), g.AddPrivate("open/"+secretWord)
	zipOf := func(mv module.Version) string { return harness.ArtifactPath(mv, artifact.Zip) }
	entries := g.PrivateFlag()
	g.Start(entries)
	inner, importBundle := g.startOffline("inner", entries)

	g.export(exitOK, "1.tar", lib.String(), denied.String(), secret.String(), "--with-private=*")
	importBundle(exitOK, g.file("1.tar"), g.keyFlag())
	g.MustRun("policy", "apply", g.Write("policy.yaml", "rules: [{deny: "+denied.Path+", reason: licence}]"), "--data-dir", g.Data)
	g.MustRun("remove", secret.String(), "--reason=password", "--yes", "--data-dir", g.Data)

	// The refusal of the rules names both remedies, which the next two exports follow.
	g.WantContains(g.export(exitFailure, "2.tar", "--with-rules"), "outside --with-private: "+secret.Path)
	g.export(exitOK, "2.tar", "--with-rules", "--with-private", secret.Path)
	importBundle(exitOK, g.file("2.tar"), g.keyFlag())

	g.MustRun("remove", lib.String(), "--reason=malware", "--yes", "--data-dir", g.Data)
	g.export(exitOK, "3.tar", "--since", g.file("2.tar"))
	if strings.Contains(harness.ReadFile(t, g.file("3.tar")), secretWord) {
		t.Error("a bundle names a private module without --with-private")
	}
	g.WantContains(importBundle(exitOK, g.file("3.tar"), g.keyFlag()), "1 removed version")
	g.WantResponse(inner, zipOf(lib), http.StatusForbidden, "malware")
	g.WantResponse(inner, zipOf(secret), http.StatusForbidden, "password")
	g.WantResponse(inner, zipOf(denied), http.StatusForbidden, "licence")

	g.MustRun("remove", lib.String(), "--undo", "--reason=false alarm", "--data-dir", g.Data)
	g.export(exitOK, "4.tar", lib.String())
	importBundle(exitOK, g.file("4.tar"), g.keyFlag())
	importBundle(exitOK, g.file("3.tar"), g.keyFlag())
	g.WantStatus(inner, zipOf(lib), http.StatusOK)
}

func TestImportWithoutKeyFailsOnlyIfItLeavesSomethingOut(t *testing.T) {
	t.Parallel()
	g := airGap{harness.NewCompany(t, 0)}
	lib := g.AddPublic("lib")
	g.Start()
	_, importBundle := g.startOffline("inner")

	g.export(exitOK, "empty.tar", "--all")
	importBundle(exitOK, g.file("empty.tar"))

	g.MustRun("remove", lib.String(), "--reason=malware", "--yes", "--data-dir", g.Data)
	g.export(exitOK, "removal.tar", "--all")
	g.WantContains(importBundle(exitFailure, g.file("removal.tar")), "the removals and malware blocks")
}

func TestExportRefusesAFeedWithAPrivateName(t *testing.T) {
	t.Parallel()
	g := airGap{harness.NewCompany(t, 0)}
	secret := g.AddPrivate("open/" + secretWord)
	outer := g.Start(g.PrivateFlag())

	const advisory = `[{"id":"MAL-2030-1","affected":[{"package":{"ecosystem":"Go","name":%q},"versions":["1.0.0"]}]}]`
	feed := g.Write("feed.json", fmt.Sprintf(advisory, secret.Path))
	g.MustRun("policy", "apply", g.Write("policy.yaml", "rules: [{advisories: "+feed+"}]"), "--data-dir", g.Data)
	g.WaitStatus(outer, harness.ArtifactPath(secret, artifact.Zip), http.StatusForbidden)

	g.WantContains(g.export(exitFailure, "rules.tar", "--with-rules"), "outside --with-private: "+secret.Path)
}

func TestEdgeShowsNoSecretName(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, "*")
	o.MustStop(o.centre)
	o.startCentre("--private", "hr.example.test/*"+secretWord+"*,it.example.test/"+secretWord+"/*")
	accessLog := filepath.Join(o.Dir, "access.log")
	edge := o.startEdge("--access-log", accessLog)

	o.WantStatus(edge, "/hr.example.test/big-"+secretWord+"-plan/@v/v1.0.0.zip", http.StatusForbidden)
	o.WantStatus(edge, "/it.example.test/"+secretWord+"/api/@v/list", http.StatusForbidden)
	o.WantStatus(edge, "/it.example.test/"+secretWord+"/@v/list", http.StatusNotFound)
	requests := o.MustRun("requests", "--data-dir", o.dir)
	o.WantContains(requests, "403")
	o.MustStop(edge)

	shown := map[string]string{"log": edge.Output(), "access log": harness.ReadFile(t, accessLog), "requests": requests}
	for place, text := range shown {
		if strings.Contains(text, secretWord) {
			t.Errorf("a secret name is in the edge's %s:\n%s", place, text)
		}
	}
}
