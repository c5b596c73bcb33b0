package main

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/cli/doctor"
	"modmirror/cmd/internal/importer"
	downloads "modmirror/mirror/guard/ledger"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/warm"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/sumdb"
)

// Every JSON document is taken from the running product. Its Go type adds the keys that appear only
// in other states, such as after a fault.
func TestReleasedJSON(t *testing.T) {
	t.Parallel()
	s := newReleaseSite(t)
	var keys jsonKeys
	add := func(name string, like any, text []byte) {
		t.Helper()
		var value any
		if err := json.NewDecoder(bytes.NewReader(text)).Decode(&value); err != nil {
			t.Errorf("%s: %v: %s", name, err, text)
			return
		}
		keys.add(name+": ", reflect.TypeOf(like), value)
	}
	route := func(path string, like any) {
		t.Helper()
		_, body := s.request(http.MethodGet, path)
		add("GET "+path, like, body)
	}
	command := func(name string, like any, args ...string) {
		t.Helper()
		out, errs, _ := s.Modmirror(slices.Concat(strings.Fields(name), args, []string{"--json"})...) // a finding exits with 1
		add("modmirror "+name, like, []byte(cmp.Or(out, errs)))
	}
	here, trust := "--data-dir="+s.Data, "--sumdb="+s.DB.Key()
	server := []string{"--server", s.node.URL, "--token-file", s.Write("admin-token", s.admin)}
	rules, saved := s.Write("policy.yaml", "rules: [{deny: example.com/other}]"), filepath.Join(s.Dir, "backup")
	tree := mirrortest.New()
	defer tree.Close()
	tree.Add(harness.CompanyArchive("example.com/lib"))
	if err := tree.WriteTree(filepath.Join(s.Dir, "tree")); err != nil {
		t.Fatal(err)
	}

	command("policy test", api.PolicyReport{}, rules, here)
	command("policy apply", api.Policy{}, rules, here)
	command("policy show", api.Policy{}, here)
	command("remove", api.Removal{}, "example.com/other@v1.0.0", "--reason=licence", here)
	command("remove --list", []api.Removal{}, here)
	command("token list", []api.Token{}, here)
	command("who", downloads.Answer{}, "example.com/lib", here)
	command("affected", api.Affected{}, here)
	command("status", api.Status{}, server...)
	command("cluster status", cluster.View{}, here)
	command("cluster members", []cluster.MemberView{}, here)
	command("cluster audit", []catalog.Audit{}, here)
	command("gc", upkeep.Garbage{}, "--dry-run", here)
	command("scrub", upkeep.ScrubReport{}, here)
	command("prove", sumdb.Verdict{}, "example.com/lib@v1.0.0", trust, here)
	command("warm", warm.Report{}, append(server, "example.com/lib@v1.0.0")...)
	command("import", struct {
		importer.Report
		Problems []importer.Problem `json:"problems"`
	}{}, "tree", here)
	command("backup", backup.Report{}, saved, here)
	route("/status", api.Status{})
	route("/index?parts=1", feed.Entry{})
	route("/prove/example.com/lib@v1.0.0", sumdb.Proof{})
	route("/example.com/lib/@v/v1.0.0.info", nil)
	route("/v1/tokens", []api.Token{})
	route("/v1/policy", api.Policy{})
	route("/v1/removals", []api.Removal{})
	route("/v1/who?q=example.com/lib", downloads.Answer{})
	route("/v1/affected", api.Affected{})

	s.End(s.node.Process)
	command("config check", cli.SettingList{})
	command("doctor", doctor.Report{}, "--offline", trust, here, "--listen", s.node.Listen, "--peer-listen", s.node.Peer)
	command("restore --check", backup.DrillReport{}, saved, trust)
	command("restore", backup.RestoreReport{}, saved, trust, "--data-dir=restored")
	if err := os.Remove(harness.SomeBlob(t, s.Data)); err != nil {
		t.Fatal(err)
	}
	command("fsck", backup.FsckReport{}, here)
	command("cluster recover --show", replicate.Remains{}, here)

	for name, like := range map[string]any{
		"body of POST /v1/tokens":        api.TokenRequest{},
		"body of POST /v1/tokens/revoke": api.Revocation{},
		"body of POST /v1/policy":        api.PolicyRequest{},
		"body of POST /v1/removals":      api.Removal{},
		"message to --refusals-to":       downloads.Refusal{},
	} {
		keys.add(name+": ", reflect.TypeOf(like), nil)
	}
	keepsRelease(t, "json.txt", keys)
}

// jsonKeys has lines such as "GET /status: .node.applied number". "[]" is an element of an array, and
// ".*" a value of a map.
type jsonKeys []string

// add adds the keys of a decoded value, and of its Go type. Either may be nil.
func (k *jsonKeys) add(path string, typ reflect.Type, value any) {
	for typ != nil && typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	if typ != nil && isOpaque(typ) {
		if value == nil {
			value = zeroJSON(typ)
		}
		typ = nil
	}
	object, isObject := value.(map[string]any)
	list, isList := value.([]any)
	switch {
	case typ == nil && !isObject && !isList:
		if value != nil {
			*k = append(*k, path+" "+strings.Replace(reflect.TypeOf(value).Name(), "float64", "number", 1))
		}
	case typ == nil && isObject:
		for key, v := range object {
			k.add(path+"."+key, nil, v)
		}
	case typ == nil:
		for _, v := range list {
			k.add(path+"[]", nil, v)
		}
	case typ.Kind() == reflect.Struct && (isObject || value == nil):
		known := k.addFields(path, typ, object)
		for key, v := range object {
			if !slices.Contains(known, key) {
				k.add(path+"."+key, nil, v)
			}
		}
	case typ.Kind() == reflect.Map && (isObject || value == nil):
		k.add(path+".*", typ.Elem(), nil)
	case typ.Kind() == reflect.Slice && (isList || value == nil):
		if len(list) == 0 {
			list = []any{nil}
		}
		for _, v := range list {
			k.add(path+"[]", typ.Elem(), v)
		}
	}
}

// addFields adds the fields of a struct, and returns their keys. If the product printed the object,
// a missing key counts only if it is optional. So an unused type cannot hide the removal of a key.
func (k *jsonKeys) addFields(path string, typ reflect.Type, object map[string]any) (keys []string) {
	for f := range typ.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" && f.Type.Kind() == reflect.Struct {
			keys = append(keys, k.addFields(path, f.Type, object)...)
			continue
		}
		name = cmp.Or(name, f.Name)
		value, printed := object[name]
		if f.IsExported() && name != "-" && (printed || object == nil || strings.Contains(options, "omit")) {
			keys = append(keys, name)
			k.add(path+"."+name, f.Type, value)
		}
	}
	return keys
}

// isOpaque reports whether the JSON of a type does not follow from its fields or elements.
func isOpaque(typ reflect.Type) bool {
	switch reflect.New(typ).Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler:
		return true
	}
	kind := typ.Kind()
	return kind != reflect.Struct && kind != reflect.Map && (kind != reflect.Slice || typ.Elem().Kind() == reflect.Uint8)
}

// zeroJSON returns the decoded JSON of a type's empty value, or nil.
func zeroJSON(typ reflect.Type) (value any) {
	zero := reflect.New(typ)
	if typ.Kind() == reflect.Slice {
		zero.Elem().Set(reflect.MakeSlice(typ, 0, 0))
	}
	if text, err := json.Marshal(zero.Interface()); err != nil || json.Unmarshal(text, &value) != nil {
		return nil
	}
	return value
}
