package s3

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"
)

// profile is a section of the files that the AWS tools share.
type profile struct {
	name     string
	settings map[string]string
	keysIn   string // the file that says where keys come from; "": none does
}

// readProfile reads the profile that AWS_PROFILE names, or the default one if it exists.
func (c *Config) readProfile() (profile, error) {
	p := profile{name: cmp.Or(c.Env["AWS_PROFILE"], "default"), settings: map[string]string{}}
	found := false
	for _, f := range []struct{ variable, name string }{{"AWS_CONFIG_FILE", "config"}, {"AWS_SHARED_CREDENTIALS_FILE", "credentials"}} {
		file := c.Env[f.variable]
		if file == "" && c.Home != "" {
			file = filepath.Join(c.Home, ".aws", f.name)
		}
		data, err := os.ReadFile(file)
		if err != nil && c.Env[f.variable] != "" && !os.IsNotExist(err) {
			return p, fmt.Errorf("%s: %v", f.variable, err)
		} else if err != nil { // a service often may not read its home directory
			continue
		}
		sections, err := ini.Load(data)
		if err != nil { // its text quotes a line, which may have a key
			return p, fmt.Errorf("%s is not a valid INI file", file)
		}
		for _, name := range []string{p.name, "profile " + p.name} {
			if section, err := sections.GetSection(name); err == nil {
				found = true
				maps.Copy(p.settings, section.KeysHash())
				if section.HasKey("aws_access_key_id") || section.HasKey("credential_process") || section.HasKey("sso_role_name") {
					p.keysIn = file
				}
			}
		}
	}
	if !found && p.name != "default" {
		return p, fmt.Errorf("AWS_PROFILE: the shared files have no profile %q", p.name)
	}
	return p, nil
}

// source returns the keys of the profile: fixed ones, those of a program, or those of single
// sign-on.
func (p profile) source(client *http.Client) source {
	return source{name: fmt.Sprintf("the profile %s in %s", p.name, p.keysIn), fetch: func(ctx context.Context) (keys, error) {
		if _, err := ini.Load(p.keysIn); err != nil {
			return keys{}, fmt.Errorf("%s is missing, or not a valid INI file", p.keysIn)
		}
		var k keys
		done := make(chan error, 1)
		go func() { // minio-go cannot interrupt a credential_process
			file := credentials.FileAWSCredentials{Filename: p.keysIn, Profile: p.name}
			var err error
			k, err = file.RetrieveWithCredContext(&credentials.CredContext{Client: client, Context: ctx})
			done <- err
		}()
		select {
		case err := <-done:
			return k, err
		case <-ctx.Done():
			return keys{}, ctx.Err()
		}
	}}
}
