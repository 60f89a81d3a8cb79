# Three nodes on one Linux machine, for evaluation. docs/guide/install.md has the commands.
#
# They use the network of the machine, so the command line there reaches them at the addresses that they advertise.
x-node: &node
  image: localhost/keymesh:0.5.0
  network_mode: host
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  n1:
    <<: *node
    command: [run, --config, /var/lib/keymesh/node/node.toml]
    volumes: ["n1:/var/lib/keymesh"]
    restart: unless-stopped
    depends_on: { n1-files: { condition: service_completed_successfully } }
  n1-files:
    <<: *node
    command: [node, init, --if-new, --plain-key, --dir, /var/lib/keymesh/node, --genesis, /mesh.genesis, --name, n1, --zone, aws/eu-west-1a, --mesh-listen, "127.0.0.1:7410", --door-listen, "127.0.0.1:7411"]
    volumes: ["n1:/var/lib/keymesh", "./mesh.genesis:/mesh.genesis:ro,z"]

  n2:
    <<: *node
    command: [run, --config, /var/lib/keymesh/node/node.toml]
    volumes: ["n2:/var/lib/keymesh"]
    restart: unless-stopped
    depends_on: { n2-files: { condition: service_completed_successfully } }
  n2-files:
    <<: *node
    command: [node, init, --if-new, --plain-key, --dir, /var/lib/keymesh/node, --genesis, /mesh.genesis, --name, n2, --zone, gcp/europe-west4-b, --mesh-listen, "127.0.0.1:7420", --door-listen, "127.0.0.1:7421"]
    volumes: ["n2:/var/lib/keymesh", "./mesh.genesis:/mesh.genesis:ro,z"]

  n3:
    <<: *node
    command: [run, --config, /var/lib/keymesh/node/node.toml]
    volumes: ["n3:/var/lib/keymesh"]
    restart: unless-stopped
    depends_on: { n3-files: { condition: service_completed_successfully } }
  n3-files:
    <<: *node
    command: [node, init, --if-new, --plain-key, --dir, /var/lib/keymesh/node, --genesis, /mesh.genesis, --name, n3, --zone, azure/westeurope-1, --mesh-listen, "127.0.0.1:7430", --door-listen, "127.0.0.1:7431"]
    volumes: ["n3:/var/lib/keymesh", "./mesh.genesis:/mesh.genesis:ro,z"]

volumes:
  n1:
  n2:
  n3:
