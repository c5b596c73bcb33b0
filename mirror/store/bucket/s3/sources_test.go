package s3

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/rest"
)

type env = map[string]string

// signedBy makes a request, and checks the keys of the last one that the server got.
func (s *server) signedBy(t *testing.T, store *rest.Store, key, token string) {
	t.Helper()
	if err := put(t, store, "a", "x"); err != nil {
		t.Fatal(err)
	}
	requests := s.take()
	header := requests[len(requests)-1].Header
	if !strings.Contains(header.Get("Authorization"), "Credential="+key+"/") || header.Get("X-Amz-Security-Token") != token {
		t.Errorf("the request has %v, want the key %s and the token %q", header, key, token)
	}
}

// cloud is STS, a container's agent and an instance's metadata on loopback. Each answer has new
// keys. STS and the agent demand the token in tokenFile.
func cloud(t *testing.T, tokenFile string) string {
	var issued atomic.Int32
	expires := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	roleKeys := func(w http.ResponseWriter) {
		fmt.Fprintf(w, `{"AccessKeyId": "ROLE%d", "SecretAccessKey": %q, "Token": "session", "Expiration": %q}`, issued.Add(1), testSecret, expires)
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		data, _ := os.ReadFile(tokenFile)
		token, session := strings.TrimSpace(string(data)), r.Header.Get("X-Aws-Ec2-Metadata-Token") == "imds"
		switch route := r.Method + " " + r.URL.Path; {
		case route == "POST /" && r.FormValue("WebIdentityToken") == token && r.FormValue("RoleArn") == "arn:role":
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
				<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>ROLE%d</AccessKeyId><SecretAccessKey>%s</SecretAccessKey>
				<SessionToken>session</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
				</AssumeRoleWithWebIdentityResponse>`, issued.Add(1), testSecret, expires)
		case route == "GET /agent" && r.Header.Get("Authorization") == token:
			roleKeys(w)
		case route == "PUT /latest/api/token" && r.Header.Get("X-Aws-Ec2-Metadata-Token-Ttl-Seconds") != "":
			fmt.Fprint(w, "imds")
		case route == "GET /latest/meta-data/iam/security-credentials/" && session:
			fmt.Fprintln(w, "mirror")
		case route == "GET /latest/meta-data/iam/security-credentials/mirror" && session:
			roleKeys(w)
		default:
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprintf(w, "<Error><Code>Denied</Code><Message>bad token %s</Message></Error>", r.FormValue("WebIdentityToken"))
		}
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestRoles(t *testing.T) {
	for name, variables := range map[string]func(url, file string) env{
		"web identity": func(url, file string) env {
			return env{"AWS_ENDPOINT_URL_STS": url, "AWS_WEB_IDENTITY_TOKEN_FILE": file, "AWS_ROLE_ARN": "arn:role"}
		},
		"web identity in a profile": func(url, file string) env {
			return env{"AWS_ENDPOINT_URL": url, "AWS_CONFIG_FILE": write(t, file+".ini", "[default]\nrole_arn=arn:role\nweb_identity_token_file="+file)}
		},
		"pod identity": func(url, file string) env {
			return env{"AWS_CONTAINER_CREDENTIALS_FULL_URI": url + "/agent", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": file}
		},
		"instance": func(url, _ string) env { return env{"AWS_EC2_METADATA_SERVICE_ENDPOINT": url + "/"} },
	} {
		t.Run(name, func(t *testing.T) {
			s, file := newServer(t), write(t, t.TempDir()+"/token", "first\n")
			store := s.open(t, Config{Env: variables(cloud(t, file), file)})
			s.signedBy(t, store, "ROLE1", "session")
			s.signedBy(t, store, "ROLE1", "session")
			write(t, file, "rotated")
			s.next(answer(400, "ExpiredToken"))
			s.signedBy(t, store, "ROLE2", "session")
			if text, err := store.Credential(t.Context()); err != nil || !strings.Contains(text, "ending in OLE2 from the ") || strings.Contains(text, testSecret) {
				t.Errorf("Credential() = %q, %v", text, err)
			}
		})
	}
}

func TestFailingSourceSendsNothing(t *testing.T) {
	s, dir := newServer(t), t.TempDir()
	url := cloud(t, write(t, dir+"/right", "right"))
	for want, file := range map[string]string{"bad token [redacted]": write(t, dir+"/wrong", "wrong-token"), "absent": dir + "/absent"} {
		store := s.open(t, Config{Env: env{"AWS_ENDPOINT_URL_STS": url, "AWS_WEB_IDENTITY_TOKEN_FILE": file, "AWS_EC2_METADATA_SERVICE_ENDPOINT": url}})
		_, err := store.Stat(t.Context(), "a")
		wantError(t, err, want, fs.ErrPermission, artifact.ErrUnavailable)
	}
	if n := len(s.take()); n > 0 {
		t.Errorf("%d requests, unsigned or as another identity", n)
	}
}

func TestKeyFilesAreReadAgain(t *testing.T) {
	s, dir := newServer(t), t.TempDir()
	c := Config{AccessKeyFile: write(t, dir+"/id", "OLD\n"), SecretKeyFile: write(t, dir+"/secret", "old\r\n")}
	store := s.open(t, c)
	s.signedBy(t, store, "OLD", "")
	write(t, c.AccessKeyFile, "") // an editor is writing it
	s.signedBy(t, store, "OLD", "")
	write(t, c.AccessKeyFile, "NEW")
	s.signedBy(t, store, "NEW", "")
}

func TestVariablesAndProfiles(t *testing.T) {
	s, home := newServer(t), t.TempDir()
	write(t, home+"/.aws/credentials", "[default]\naws_access_key_id = DEFAULT\naws_secret_access_key = s\n"+
		"[ci]\naws_access_key_id = CI\naws_secret_access_key = s\naws_session_token = t\n")
	write(t, home+"/.aws/config", "[profile ci]\nregion = eu-west-1\n[profile program]\ncredential_process = cat "+
		write(t, home+"/keys.json", `{"Version": 1, "AccessKeyId": "PROGRAM", "SecretAccessKey": "s"}`))
	s.signedBy(t, s.open(t, Config{Home: home, Env: env{"AWS_ACCESS_KEY_ID": "ENV\n", "AWS_SECRET_ACCESS_KEY": "s", "AWS_SESSION_TOKEN": "t"}}), "ENV", "t")
	s.signedBy(t, s.open(t, Config{Home: home, Env: env{}}), "DEFAULT", "")
	store := s.open(t, Config{Home: home, Env: env{"AWS_PROFILE": "ci"}})
	if s.signedBy(t, store, "CI", "t"); store.Region != "eu-west-1" {
		t.Errorf("region %s, want that of the profile", store.Region)
	}
	if runtime.GOOS != "windows" {
		s.signedBy(t, s.open(t, Config{Home: home, Env: env{"AWS_PROFILE": "program"}}), "PROGRAM", "")
	}
}

// This test only chooses a source. It never fetches keys.
func TestMetadataNeedsConsent(t *testing.T) {
	for _, c := range []struct {
		env     env
		allowed bool
		want    string // the source; "": none
	}{
		{env{}, false, ""},
		{env{}, true, "the instance role at http://" + instanceHost},
		{env{"AWS_EC2_METADATA_DISABLED": "True"}, true, ""},
		{env{"AWS_EC2_METADATA_DISABLED": "true", "AWS_EC2_METADATA_SERVICE_ENDPOINT": "http://127.0.0.1:1"}, true, ""},
		{env{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/v2/id"}, false, ""},
		{env{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/v2/id"}, true, "the container's role at " + ecsHost},
		{env{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "@other.test/"}, true, ""},
		{env{"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://" + containerHosts[1]}, false, ""},
		{env{"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://" + containerHosts[1]}, true, "the container's role at " + containerHosts[1]},
		{env{"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://other.test"}, true, ""},
	} {
		got, err := (&Config{Env: c.env, CloudMetadata: c.allowed}).chooseKeySource(profile{}, defaultRegion, nil)
		if got.name != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%v, CloudMetadata %v: %q, %v, want %q", c.env, c.allowed, got.name, err, c.want)
		}
	}
}

// This test only chooses a source. It never fetches keys.
func TestWebIdentityOverPlainHTTP(t *testing.T) {
	for _, c := range []struct {
		variable, url string
		allowed       bool
	}{
		{"AWS_ENDPOINT_URL", "http://s3.test:9000", false},
		{"AWS_ENDPOINT_URL", "https://s3.test:9000", true},
		{"AWS_ENDPOINT_URL", "http://127.0.0.1:9000", true},
		{"AWS_ENDPOINT_URL_STS", "http://sts.test", true},
	} {
		variables := env{c.variable: c.url, "AWS_WEB_IDENTITY_TOKEN_FILE": "token"}
		if _, err := (&Config{Env: variables}).chooseKeySource(profile{}, defaultRegion, nil); (err == nil) != c.allowed {
			t.Errorf("%s=%s: %v", c.variable, c.url, err)
		}
	}
}
