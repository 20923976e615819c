"""Tests of the image and the Helm chart, on a real control plane and a stand-in for the kubelet."""
