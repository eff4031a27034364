"""The Helm chart on a Kubernetes of one node. See docs/contributing/campaigns.md.

Arguments: BINARY PREVIOUS_COMMIT PREVIOUS_BINARY [SCENARIO...]
"""

import sys
from pathlib import Path

import supplies

import node


def main():
    binary, commit, previous_binary, *names = sys.argv[1:]
    supplies.check_machine()
    supplies.install_tools()
    supplies.build_images(binary, commit, previous_binary)
    return node.run_on_new_node([sys.executable, Path(__file__).with_name("scenarios.py"), *names])


if __name__ == "__main__":
    sys.exit(main())
