// Checks whether the Pod Security Standard "restricted" allows the pods on standard input (a JSON list). It uses the rules of Kubernetes itself.
// Prints one line for each refused pod, with the reasons.
package main

import (
	"encoding/json"
	"fmt"
	"os"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
)

func main() {
	var pods []corev1.PodTemplateSpec
	if err := json.NewDecoder(os.Stdin).Decode(&pods); err != nil {
		panic(err)
	}
	rules, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		panic(err)
	}
	restricted := api.LevelVersion{Level: api.LevelRestricted, Version: api.LatestVersion()}
	for _, pod := range pods {
		verdict := policy.AggregateCheckResults(rules.EvaluatePod(restricted, &pod.ObjectMeta, &pod.Spec))
		if !verdict.Allowed {
			fmt.Printf("%s: %s\n", pod.Name, verdict.ForbiddenDetail())
		}
	}
}
