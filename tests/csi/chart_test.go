package csi_test

import (
	"errors"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// A manifest is what the test looks at in an object of the chart.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		UpdateStrategy struct{ Type string } `yaml:"updateStrategy"`
		Template       struct {
			Spec struct {
				Containers []struct {
					Image         string
					Command, Args []string
				}
			}
		}
	}
}

// render returns the objects of the chart by "KIND/NAME", or the complaint of helm.
func render(t *testing.T, values string, more ...string) (map[string]manifest, string) {
	if _, err := exec.LookPath("helm"); err != nil {
		tier.Skip(t, tier.OtherBuild, "helm is not installed, and Debian has none; make kubernetes runs this test")
	}
	args := append([]string{"template", "r", "../../cmd/packaging/chart", "--kube-version", "1.34.0", "--set", values}, more...)
	out, err := exec.CommandContext(t.Context(), "helm", args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, string(exit.Stderr)
	}
	objects := make(map[string]manifest)
	for d := yaml.NewDecoder(strings.NewReader(string(out))); err == nil; {
		var m manifest
		if err = d.Decode(&m); m.Kind != "" {
			objects[m.Kind+"/"+m.Metadata.Name] = m
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return objects, ""
}

func TestTheChart(t *testing.T) {
	t.Parallel()
	const required = "image=ours,addresses={192.0.2.1,192.0.2.2}"
	inside, _ := render(t, required+",driver.nvme.enabled=true,driver.nvme.secrets=true", "--api-versions", "snapshot.storage.k8s.io/v1,cbt.storage.k8s.io/v1beta1")
	outside, _ := render(t, required+",cluster.enabled=false,keySecret=k,driver.nbd={192.0.2.1},driver.sheepfs=false")
	only := slices.DeleteFunc(slices.Sorted(maps.Keys(inside)), func(name string) bool { return outside[name].Kind != "" })
	if want := []string{
		"DaemonSet/r-sheep", "DaemonSet/r-sheepfs", "Deployment/r-guard", "Job/r-format", "PodDisruptionBudget/r-guard", "Secret/r-key",
		"Secret/r-metadata", "Service/r-metadata", "SnapshotMetadataService/csi.sheepdog.github.io", "VolumeSnapshotClass/sheepdog",
	}; !slices.Equal(only, want) {
		t.Errorf("only the whole chart has %q, want %q", only, want)
	}
	if got := inside["DaemonSet/r-sheepfs"].Spec.UpdateStrategy.Type; got != "OnDelete" {
		t.Errorf("an upgrade would end the loop devices: the strategy of sheepfs is %q", got)
	}
	for _, m := range slices.AppendSeq(slices.Collect(maps.Values(inside)), maps.Values(outside)) {
		for _, c := range m.Spec.Template.Spec.Containers {
			if c.Image == "ours" && c.Command == nil { // an unknown option fails before the help
				rig.Run(t, program(t), append(c.Args, "--help")...)
			}
		}
	}
	for values, want := range map[string]string{
		"image=ours":                                 "set addresses",
		"addresses={192.0.2.1}":                      "set image",
		required + ",cluster.enabled=false":          "set keySecret",
		required + ",tolerations[0].operator=Exists": "give each of the tolerations a key",
	} {
		if _, got := render(t, values); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", values, got, want)
		}
	}
}
