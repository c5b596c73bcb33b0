package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"modmirror/mirror/upstream"
	"modmirror/mirror/upstream/git"
)

// The entries of the file say which modules are private, where they come from, and who may read
// them.
func TestPrivateEntries(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"token": "t0ken\n", "netrc": "machine proxy.example login ci password p\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c, err := load(t, nil, nil, strings.ReplaceAll(`
private:
  - match: corp.example/
    upstream: https://proxy.example/go
    token-file: DIR/token
  - {match: corp.example/open, upstream: "file:///srv/modules", read: anyone}
  - {upstream: proxy.example, password-file: DIR/token, user: ci, match: user.example}
  - {match: netrc.example, upstream: https://proxy.example, netrc-file: DIR/netrc}
  - {match: github.com/acme, token-file: DIR/token}
  - {match: gitlab.example, token-file: DIR/token}
  - {match: git.example/*/*, git: "https://git.example/scm/{path}.git", read: anyone}
  - {match: corp.example/oss-*, public: true}
  - secret.example/*
  - secret.example/*/
`, "DIR", dir))
	if err == nil {
		err = c.Private.Validate()
	}
	if err != nil {
		t.Fatal(err)
	}
	modules := c.Private.Modules()
	for path, want := range map[string]string{
		"corp.example/m": "served", "corp.example/open/m": "served anyone", "user.example/m": "served", "netrc.example": "served", "github.com/acme/app": "served", "gitlab.example/a": "served", "git.example/a/b/c": "served anyone", "git.example/a": "none", "corp.example/oss-m": "public", "secret.example/m": "", "secret.example": "none",
	} {
		got := "none"
		if e := modules.Of(path); e != nil {
			got = ""
			for word, is := range map[string]bool{"public": e.Public, "served": e.Served} {
				if is {
					got = word
				}
			}
			if e.Anyone {
				got += " anyone"
			}
		}
		if got != want {
			t.Errorf("%s is %q, want %q", path, got, want)
		}
	}
	if sources, err := c.Private.Open(upstream.Config{Git: git.Config{Dir: t.TempDir()}}); err != nil || len(sources) != 7 {
		t.Errorf("%d sources, %v", len(sources), err)
	}
}

// A contradictory entry is an error that names its line and gives advice.
func TestPrivateEntriesThatAreRefused(t *testing.T) {
	for name, tt := range map[string]struct{ entry, want string }{
		"unknown key":               {"{match: a.example, upstraem: x}", `:2: private: unknown key "upstraem"; the keys are directory, git, github-app, known-hosts-file, lfs, match,`},
		"key twice":                 {"{match: a.example, match: b.example}", `:2: private: "match" is already set in line 2`},
		"no value":                  {"{match: a.example, upstream: }", ":2: private: upstream has no value"},
		"no pattern":                {"{public: true}", ":2: private: an entry: add the pattern"},
		"neither":                   {"{match: \"*.example\"}", ":2: private: *.example: the git host"},
		"not public":                {"{match: \"*.example\", public: false}", "one entry for each git host"},
		"unknown form of LFS files": {"{match: a.example, lfs: pointer}", "write `lfs: pointers`"},
		"LFS files of a proxy":      {"{match: a.example, upstream: https://p.example, lfs: pointers}", "only to private modules from git"},
		"public in words":           {"{match: a.example, public: yes}", ":2: private: public: expected true or false"},
		"public with upstream":      {"{match: a.example, public: true, upstream: https://p.example}", "contradicts upstream"},
		"public with a reader":      {"{match: a.example, public: true, read: anyone}", "contradicts read"},
		"reader":                    {"{match: a.example, upstream: https://p.example, read: all}", "leave it out to require a login"},
		"two credentials":           {"{match: a.example, upstream: https://p.example, token-file: a, netrc-file: b}", "two credentials"},
		"user without a password":   {"{match: a.example, upstream: https://p.example, user: a}", "user and password-file must be set together"},
		"list in an entry":          {"{match: [a.example]}", ":2: private: match: expected a string"},
		"list in the list":          {"[a.example]", ":2: private: expected patterns, or entries"},
		"pattern twice":             {"{match: a.example/b, public: true}\n- a.example/B/", "the pattern \"a.example/B\" appears twice (line 2 of the configuration file)"},
		"two sources":               {"{match: github.com/acme, upstream: https://p.example, git: https://g.example/m}", "leave out upstream or git"},
		"old proxy and upstream":    {"{match: a.example, upstream: https://p.example, old-proxy: https://o.example}", "leave out upstream"},
		"old proxy without a URL":   {"{match: a.example, old-proxy: {token-file: a}}", ":2: private: old-proxy: add its url"},
		"old proxy without a file":  {"{match: a.example, old-proxy: {url: https://o.example, token-file: /none/t}}", "old-proxy: /none/t"},
		"git of ssh's own form":     {"{match: a.example/*, git: git@g.example:a/b.git}", "write it as ssh://git@host/path.git"},
		"git in plain text":         {"{match: a.example/*, git: \"http://g.example/{path}\"}", "unencrypted: use https"},
		"git with a password":       {"{match: a.example/*, git: \"https://u:p@g.example/{path}\"}", "write them as user and password-file"},
		"plain-http for a proxy":    {"{match: a.example, upstream: https://p.example, plain-http: true}", "leave plain-http out"},
		"plain-http in public":      {"{match: a.example/*, git: \"http://8.8.8.8/{path}\", plain-http: true}", "http to a public address"},
		"directory without git":     {"{match: a.example, directory: go}", "add git"},
		"directory outside":         {"{match: a.example, git: https://g.example/m, directory: ../go}", "write it as lang/go"},
		"ssh without a key":         {"{match: a.example/*, git: \"ssh://git@g.example/{path}\"}", "add ssh-key-file"},
		"ssh with two tokens":       {"{match: a.example/*, git: \"ssh://g.example/{path}\", ssh-key-file: k, token-file: a, netrc-file: b}", "two credentials"},
		"ssh with a token for LFS":  {"{match: a.example/*, git: \"ssh://g.example/{path}\", ssh-key-file: /dev/null, token-file: /none/t}", "/none/t: no such file"},
		"key without ssh":           {"{match: github.com/acme, ssh-key-file: /dev/null}", "leave out ssh-key-file"},
		"proxy with a key":          {"{match: a.example, upstream: https://p.example, ssh-key-file: /dev/null}", "leave out ssh-key-file"},
		"no such key":               {"{match: a.example/*, git: \"ssh://git@g.example/{path}\", ssh-key-file: /none/key}", "/none/key: no such file"},
		"app without a key":         {"{match: github.com/acme, github-app: {id: 1}}", "github-app needs both id and key-file"},
		"app for all of GitHub":     {"{match: github.com, github-app: {id: 1, key-file: /dev/null}}", "write `match: github.com/ORGANISATION`"},
		"app with another key":      {"{match: github.com/acme, github-app: {id: 1, key: x}}", `unknown key "key"; the keys are id, key-file`},
		"app without a file":        {"{match: github.com/acme, github-app: {id: 1, key-file: /none/key}}", "/none/key: no such file"},
		"app for a proxy":           {"{match: a.example, upstream: https://p.example, github-app: {id: 1, key-file: x}}", "leave out github-app"},
		"one git for all":           {"{match: a.example/*, git: https://g.example/m}", "add {path} or {name} to git"},
		"name for two wildcards":    {"{match: a.example/*/*, git: 'https://g.example/{name}'}", "in its last element only"},
		"name after the wildcard":   {"{match: a.example/*/m, git: 'https://g.example/{name}'}", "in its last element only"},
		"name without a wildcard":   {"{match: a.example/team, git: 'https://g.example/{name}'}", "in its last element only"},
		"name for a host":           {"{match: '*.example', git: 'https://g.example/{name}'}", "in its last element only"},
		"name and path":             {"{match: a.example/*, git: 'https://g.example/{path}/{name}'}", "keep only one"},
		"name in the host":          {"{match: a.example/*, git: 'https://{name}.example/m'}", "in its host"},
		"bad pattern":               {"{match: https://a.example, public: true}", `--private: pattern "https://a.example"`},
		"no file":                   {"{match: a.example, upstream: https://p.example, token-file: /none/token}", "a.example (line 2 of the configuration file): /none/token: no such file"},
		"empty file":                {"{match: a.example, upstream: https://p.example, token-file: /dev/null}", "/dev/null: it is empty"},
	} {
		c, err := load(t, nil, nil, "private:\n- "+tt.entry+"\n")
		if err == nil {
			err = c.Private.Validate()
		}
		if err == nil {
			_, err = c.Private.Open(upstream.Config{Git: git.Config{Dir: t.TempDir()}})
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
	if _, err := load(t, nil, nil, "private: {match: a.example, public: true}\n"); err == nil || !strings.Contains(err.Error(), ":1: private: expected a list") {
		t.Errorf("a mapping in place of the list: %v", err)
	}
}

// A dropped entry would make its modules public.
func TestPrivateEntriesAddUp(t *testing.T) {
	const entries = "private:\n- a.example\n- {match: b.example, upstream: https://p.example}\n"
	flag := []string{"--private", "c.example"}

	for name, tt := range map[string]struct {
		args            []string
		env, file, want string
	}{
		"flag and entries":      {args: flag, file: entries, want: "a.example,b.example,c.example"},
		"variable and patterns": {env: "d.example", file: "private: [a.example]", want: "a.example,d.example"},
		"flag and one value":    {args: flag, file: "private: a.example", want: "a.example,c.example"},
		"empty flag":            {args: []string{"--private="}, file: "private: [a.example]", want: "a.example"},
		"all three": {args: flag, env: "d.example", file: "private: [a.example]",
			want: "a.example,c.example,d.example"},
	} {
		c, err := load(t, tt.args, map[string]string{"MODMIRROR_PRIVATE": tt.env}, tt.file)
		if got := c.Private.String(); err != nil || got != tt.want {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, tt.want)
		}
	}
}

func TestReloadReplacesOnlyThePrivateEntriesOfTheFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "modmirror.yaml")
	write := func(text string) {
		if err := os.WriteFile(file, []byte("offline: true\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("private: [old.example, {match: served.example}]")
	t.Setenv("MODMIRROR_PRIVATE", "variable.example")

	var running Node
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	running.Flags(fs)
	args := []string{"--config", file, "--private", "flag.example", "--data-dir", t.TempDir()}
	if err := errors.Join(fs.Parse(args), Load(fs, new(Node).Flags)); err != nil {
		t.Fatal(err)
	}
	origin := NewOrigin(fs)

	write("private: [new.example, {match: served.example}]")
	result, err := origin.Read(running)
	if err != nil {
		t.Fatal(err)
	}

	const want = "new.example,served.example,flag.example,variable.example"
	if got := result.Node.Private; got.String() != want || !got.Modules().IsServed("served.example/m") {
		t.Errorf("after the reload, the entries are %q, want %q with its source", got.String(), want)
	}
}
