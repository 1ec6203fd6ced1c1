// Command casbin evaluates RBAC policies with casbin, using Argo CD's model and built-in roles. It reads a JSON list of
// test cases and writes a list of results for each case.
package main

import (
	"encoding/json"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/argoproj/argo-cd/v3/util/assets"
	"github.com/casbin/casbin/v2"
	"github.com/casbin/casbin/v2/model"
	text "github.com/casbin/casbin/v2/persist/string-adapter"
	"github.com/casbin/casbin/v2/util"
	"github.com/gobwas/glob"
)

type testCase struct {
	Policy, Default string
	Regex           bool
	// The policy lines that each project's roles add, by project name.
	Projects  map[string]string
	Questions []question
}

type question struct {
	Subject, Resource, Action, Object string
	Groups                            []string
}

func main() {
	var cases []testCase
	if err := json.NewDecoder(os.Stdin).Decode(&cases); err != nil {
		log.Fatal(err)
	}
	verdicts := make([][]bool, len(cases))
	for index, one := range cases {
		common, projects := one.enforcer(""), map[string]*casbin.Enforcer{}
		for name, lines := range one.Projects {
			projects[name] = one.enforcer(lines)
		}
		for _, asked := range one.Questions {
			verdicts[index] = append(verdicts[index], asked.verdict(one.Default, common, projects))
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		log.Fatal(err)
	}
}

func (c testCase) enforcer(more string) *casbin.Enforcer {
	lines, match := c.Policy+"\n"+more, util.RegexMatchFunc
	// The built-in roles use glob patterns, so they are loaded only in glob mode.
	if !c.Regex {
		lines += "\n" + assets.BuiltinPolicyCSV
		match = func(pair ...any) (any, error) {
			return glob.MustCompile(pair[1].(string)).Match(pair[0].(string)), nil
		}
	}
	made := must(casbin.NewEnforcer(must(model.NewModelFromString(assets.ModelConf)), text.NewAdapter(lines)))
	made.AddFunction("globOrRegexMatch", match)
	return made
}

// verdict checks permissions in Argo CD's order: the default role, the subject, then each group named in a `g` line.
func (q question) verdict(fallback string, enforcer *casbin.Enforcer, projects map[string]*casbin.Enforcer) bool {
	may := func(who string) bool { return who != "" && must(enforcer.Enforce(who, q.Resource, q.Action, q.Object)) }
	if may(fallback) {
		return true
	}
	if own := projects[q.project()]; own != nil {
		if strings.HasPrefix(q.Subject, "proj:") && !strings.HasPrefix(q.Subject, "proj:"+q.project()+":") {
			return false
		}
		enforcer = own
	}
	return may(fallback) || may(q.Subject) || slices.ContainsFunc(q.Groups, func(group string) bool {
		return len(must(enforcer.GetFilteredGroupingPolicy(0, group))) > 0 && may(group)
	})
}

func (q question) project() string {
	first, _, isPath := strings.Cut(q.Object, "/")
	switch {
	case q.Resource == "projects":
		return q.Object
	case isPath && q.Resource != "accounts":
		return first
	}
	return ""
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
