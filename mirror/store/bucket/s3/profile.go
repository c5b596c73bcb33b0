package s3

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"modmirror/mirror/base/textfile"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// profile is a named section of the shared AWS config and credentials files.
type profile struct {
	name     string
	settings map[string]string
	// keysFile is the path of the file that contains the access keys or says how to obtain them. It
	// is empty if neither file does.
	keysFile string
}

// readProfile reads the profile that AWS_PROFILE names, or the default one if it exists.
func (c *Config) readProfile() (profile, error) {
	name := cmp.Or(c.Env["AWS_PROFILE"], c.Env["AWS_DEFAULT_PROFILE"], "default")
	p := profile{name: name, settings: map[string]string{}}
	found := false

	files := []struct{ variable, name string }{
		{"AWS_CONFIG_FILE", "config"},
		{"AWS_SHARED_CREDENTIALS_FILE", "credentials"},
	}
	for _, f := range files {
		file := c.Env[f.variable]
		if rest, ok := strings.CutPrefix(file, "~/"); ok && c.Home != "" {
			file = filepath.Join(c.Home, rest)
		} else if file == "" && c.Home != "" {
			file = filepath.Join(c.Home, ".aws", f.name)
		}

		data, err := textfile.Read(file, textfile.MaxSize)
		if err != nil && c.Env[f.variable] != "" && !os.IsNotExist(err) {
			return p, fmt.Errorf("%s: %v", f.variable, err)
		}
		if err != nil {
			// Ignore an unreadable default file, because services often cannot read their home
			// directory.
			continue
		}

		section, err := parseSection(data, p.name)
		if err != nil {
			return p, fmt.Errorf("%s is not a valid INI file: %v", file, err)
		}
		found = found || section != nil
		maps.Copy(p.settings, section)

		// Static keys take precedence over credential_process and single sign-on.
		namesSource := section["credential_process"] != "" || section["sso_role_name"] != ""
		if section["aws_access_key_id"] != "" || namesSource && p.settings["aws_access_key_id"] == "" {
			p.keysFile = file
		}
	}

	if !found && p.name != "default" {
		return p, fmt.Errorf("AWS_PROFILE: the shared files have no profile %q", p.name)
	}
	return p, nil
}

// profileSource returns a source for a profile's keys, which may be static or come from single
// sign-on or a credential_process. It rereads the files on each renewal.
func (c *Config) profileSource(initial profile, client *http.Client) keySource {
	fetch := func(ctx context.Context) (keys, error) {
		p, err := c.readProfile()
		if err != nil {
			return keys{}, err
		}

		s := p.settings
		switch {
		case p.keysFile == "":
			return keys{}, fmt.Errorf("%s is missing, or no longer has the keys", initial.keysFile)
		case s["aws_access_key_id"] != "":
			return keys{
				AccessKeyID:     s["aws_access_key_id"],
				SecretAccessKey: s["aws_secret_access_key"],
				SessionToken:    cmp.Or(s["aws_session_token"], s["aws_security_token"]),
			}, nil
		case s["sso_role_name"] != "":
			file := credentials.FileAWSCredentials{Filename: p.keysFile, Profile: p.name}
			return file.RetrieveWithCredContext(&credentials.CredContext{Client: client, Context: ctx})
		}
		return runProcess(ctx, splitWords(p.settings["credential_process"]))
	}

	return keySource{name: fmt.Sprintf("the profile %s in %s", initial.name, initial.keysFile), fetch: fetch}
}

// runProcess returns the keys that a credential_process prints.
func runProcess(ctx context.Context, args []string) (keys, error) {
	if len(args) == 0 {
		return keys{}, errors.New("credential_process is empty")
	}

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return keys{}, fmt.Errorf("credential_process: %v", err)
	}

	var v struct {
		AccessKeyID, SecretAccessKey, SessionToken string
		Expiration                                 time.Time
	}
	if json.Unmarshal(out, &v) != nil {
		return keys{}, errors.New("credential_process does not print the JSON of keys")
	}
	return keys{
		AccessKeyID:     v.AccessKeyID,
		SecretAccessKey: v.SecretAccessKey,
		SessionToken:    v.SessionToken,
		Expiration:      v.Expiration,
	}, nil
}
