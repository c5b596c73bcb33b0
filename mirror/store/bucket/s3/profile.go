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
	"unicode"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"modmirror/mirror/base/textfile"
)

// profile is a named section of the shared AWS config and credentials files.
type profile struct {
	name     string
	settings map[string]string
	// keysIn is the path of the file that contains the access keys or says how to obtain them. It
	// is empty if neither file does.
	keysIn string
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

		data, err := os.ReadFile(file)
		if err != nil && c.Env[f.variable] != "" && !os.IsNotExist(err) {
			return p, fmt.Errorf("%s: %v", f.variable, err)
		} else if err != nil {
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
			p.keysIn = file
		}
	}

	if !found && p.name != "default" {
		return p, fmt.Errorf("AWS_PROFILE: the shared files have no profile %q", p.name)
	}
	return p, nil
}

// parseSection returns the settings of a profile, or nil. Like the AWS CLI, it follows Python's
// configparser: setting names are case-insensitive, and quotes, "#" and ";" are part of a value.
// The INI parsers of minio-go and aws-sdk-go-v2 would corrupt secrets that contain them. Errors
// never quote a line, because it may contain a key.
func parseSection(data []byte, name string) (settings map[string]string, err error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, errors.New("it is not text")
	}

	inSection, wanted := false, false
	keyIndent := -1 // the indentation of the section's last setting; -1 before the first
	for i, raw := range strings.Split(text, "\n") {
		line := strings.TrimSpace(raw)
		indent := len(raw) - len(strings.TrimLeft(raw, " \t"))

		switch separator := strings.IndexAny(line, "=:"); {
		case line == "" || line[0] == '#' || line[0] == ';':
		case keyIndent >= 0 && indent > keyIndent: // skip nested settings, such as those under "s3 ="
		case line[0] == '[' && strings.Contains(line, "]"):
			header := line[1:strings.LastIndex(line, "]")]
			words := splitWords(header)
			inSection = true
			keyIndent = -1
			wanted = header == name || len(words) == 2 && words[0] == "profile" && words[1] == name
			if wanted && settings == nil {
				settings = map[string]string{}
			}
		case separator <= 0 || !inSection:
			return nil, fmt.Errorf("line %d is neither a [section] nor a setting in one", i+1)
		default:
			keyIndent = indent
			if wanted {
				settings[strings.ToLower(strings.TrimSpace(line[:separator]))] = strings.TrimSpace(line[separator+1:])
			}
		}
	}
	return settings, nil
}

// splitWords splits text at spaces. Quotes keep words together, and a backslash escapes a quote or
// a space.
func splitWords(text string) (words []string) {
	var word strings.Builder
	var quote rune // the open quote, or 0
	begun := false // whether we are inside a word, which may be empty if quoted

	runes := []rune(text)
	for i := 0; i < len(runes); i++ {
		canEscapeNext := i+1 < len(runes) && strings.ContainsRune(`"' `, runes[i+1])
		switch r := runes[i]; {
		case r == '\\' && quote != '\'' && canEscapeNext:
			i++
			word.WriteRune(runes[i])
		case r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
		case quote == 0 && unicode.IsSpace(r):
			if begun {
				words = append(words, word.String())
			}
			word.Reset()
			begun = false
			continue
		default:
			word.WriteRune(r)
		}
		begun = true
	}

	if begun {
		words = append(words, word.String())
	}
	return words
}

// profileSource returns a source for a profile's keys, which may be static or come from single
// sign-on or a credential_process. It rereads the files on each renewal.
func (c *Config) profileSource(first profile, client *http.Client) source {
	fetch := func(ctx context.Context) (keys, error) {
		p, err := c.readProfile()
		switch s := p.settings; {
		case err != nil:
			return keys{}, err
		case p.keysIn == "":
			return keys{}, fmt.Errorf("%s is missing, or no longer has the keys", first.keysIn)
		case s["aws_access_key_id"] != "":
			return keys{AccessKeyID: s["aws_access_key_id"], SecretAccessKey: s["aws_secret_access_key"],
				SessionToken: cmp.Or(s["aws_session_token"], s["aws_security_token"])}, nil
		case s["sso_role_name"] != "":
			file := credentials.FileAWSCredentials{Filename: p.keysIn, Profile: p.name}
			return file.RetrieveWithCredContext(&credentials.CredContext{Client: client, Context: ctx})
		}
		return runProcess(ctx, splitWords(p.settings["credential_process"]))
	}

	return source{name: fmt.Sprintf("the profile %s in %s", first.name, first.keysIn), fetch: fetch}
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
	return keys{AccessKeyID: v.AccessKeyID, SecretAccessKey: v.SecretAccessKey,
		SessionToken: v.SessionToken, Expiration: v.Expiration}, nil
}
