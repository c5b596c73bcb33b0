package s3

import (
	"maps"
	"strings"
	"testing"

	"modmirror/mirror/store/bucket"
)

func TestServer(t *testing.T) {
	all := env{"AWS_ENDPOINT_URL": "http://all.test", "AWS_ENDPOINT_URL_S3": "https://s3.test/", "AWS_REGION": "a", "AWS_DEFAULT_REGION": "b"}
	for want, c := range map[string]Config{
		"https://s3.us-east-1.amazonaws.com us-east-1":      {},
		"https://s3.cn-north-1.amazonaws.com.cn cn-north-1": {Region: "cn-north-1"},
		"https://s3.eu-west-1.amazonaws.com eu-west-1":      {Endpoint: "https://s3.eu-west-1.amazonaws.com", Env: all},
		"http://all.test b":       {Env: env{"AWS_ENDPOINT_URL": "http://all.test", "AWS_DEFAULT_REGION": "b"}},
		"https://s3.test a":       {Env: all},
		"http://flag.test:9000 c": {Endpoint: "http://flag.test:9000", Region: "c", Env: all},
	} {
		if u, region, err := c.endpointAndRegion(profile{}); err != nil || u.String()+" "+region != want {
			t.Errorf("%v %s, %v, want %s", u, region, err, want)
		}
	}
}

func TestOpenRefuses(t *testing.T) {
	dir := t.TempDir()
	two := write(t, dir+"/two", "id\nhidden")
	for want, c := range map[string]Config{
		"the endpoint must be":    {Endpoint: "https://id:hidden@s3.test"},
		"the bucket's name":       {Endpoint: "https://s3.test/name"},
		"has no PEM":              {CAFile: two},
		"want auto, path or host": {Addressing: "dns"},
		"want sse-s3 or sse-kms":  {Encryption: "aes"},
		"needs the encryption":    {KMSKey: "k"},
		"must be set together":    {AccessKeyFile: two},
		"must have one line":      {AccessKeyFile: two, SecretKeyFile: two},
		"absent":                  {AccessKeyFile: dir + "/absent", SecretKeyFile: two},
		"not a valid INI file":    {Env: env{"AWS_CONFIG_FILE": write(t, dir+"/bad", "[default]\nhidden\n")}},
		`no profile "typo"`:       {Env: env{"AWS_PROFILE": "typo"}},
		"assumes a role": {Env: env{"AWS_CONFIG_FILE": write(t, dir+"/role", "[default]\nrole_arn=r\nsource_profile=a\n"),
			"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}},
	} {
		variables := fixedKeys()
		maps.Copy(variables, c.Env)
		c.Env = variables
		_, err := Open(bucket.Address{Service: bucket.S3, Bucket: "test"}, c)
		if wantError(t, err, want); strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q has a secret", err)
		}
	}
}
