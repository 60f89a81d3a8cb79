// Opens all pages of the web console in Chromium, checks them, and takes the pictures for docs/reference/console.md.
//
// run.sh starts it. Arguments: the program of Chromium, the directory for the pictures, and the id of the process
// that started the nodes.

const { execFileSync } = require("node:child_process");
const { statSync } = require("node:fs");
const { chromium } = require("playwright-core");

const [executablePath, pictures, testnet] = process.argv.slice(2);
/** The pictures: file, path, width, height and colours. */
const PICTURES = [
  ["overview", "/", 1280, 900, "light"],
  ["releases", "/releases", 1280, 900, "light"],
  ["pending", "/pending", 1280, 900, "light"],
  ["access", "/keys?key=payments/volumes/postgres-1", 1280, 820, "light"],
  ["narrow", "/", 360, 820, "dark"],
];
/** The failures that follow, one after the other: picture, the nodes that stop, and what the overview then says. */
const FAILURES = [
  ["zone-lost", ["gcp-1", "gcp-2"], "Zone gcp/europe-west4-b is down."],
  ["no-releases", ["azure-1"], "Machines get no keys."],
];
/** Maximum size of a picture, in bytes. */
const PICTURE_BYTES = 250_000;
const ARGS = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--disable-quic",
  "--no-first-run",
];

const problems = new Set();

/** Returns what is wrong with the page. Runs in the browser. */
function check() {
  const found = [];
  const expect = (is, problem) => is || found.push(problem);
  const root = document.documentElement;
  const fits = () => root.scrollWidth <= root.clientWidth;
  expect(fits(), "the page scrolls sideways");

  const levels = [...document.querySelectorAll("h1, h2, h3")].map((heading) => Number(heading.tagName[1]));
  expect(levels.filter((level) => level === 1).length === 1, "the page needs one main heading");
  expect(levels.every((level, place) => level <= (levels[place - 1] ?? 0) + 1), "a level of headings is missing");
  const titles = [...document.querySelectorAll("table")].flatMap((table) => [...table.tHead.rows[0].cells]);
  expect(titles.every((title) => title.matches("th[scope=col]") && title.textContent), "a column has no title");
  const fields = [...document.querySelectorAll("input:not([type=hidden]), select")];
  expect(fields.every((field) => field.labels.length), "a field has no label");

  // The contrast of WCAG 2.2, of which level AA requires 4.5.
  const channels = (colour) => colour.match(/[\d.]+/g).map(Number);
  const linear = (value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4);
  const luminance = (colour) => {
    const [red, green, blue] = channels(colour).map((value) => linear(value / 255));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const background = (element) => {
    const colour = getComputedStyle(element).backgroundColor;
    return channels(colour)[3] === 0 ? background(element.parentElement) : colour;
  };
  const checkContrast = (element, colour) => {
    const [dark, light] = [colour, background(element)].map(luminance).sort((one, other) => one - other);
    const contrast = (light + 0.05) / (dark + 0.05);
    const name = [element.localName, ...element.classList].join(".");
    expect(contrast >= 4.5, `the contrast of ${name} is ${contrast.toFixed(1)}`);
  };
  for (const element of document.body.querySelectorAll("*")) {
    const hasText = [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
    if (hasText) checkContrast(element, getComputedStyle(element).color);
    if (element.placeholder) checkContrast(element, getComputedStyle(element, "::placeholder").color);
  }

  const torn = [...document.querySelectorAll("td .short, td time")].some((name) => name.getClientRects().length > 1);
  expect(!torn || root.clientWidth < 1000, "a name in a table has several lines");
  expect([...document.querySelectorAll(".wide")].every((box) => box.scrollWidth <= box.clientWidth), "a table is cut off");

  // Names can be longer, and in other scripts.
  for (const name of document.querySelectorAll("bdi")) name.textContent = `שלום <b>"é̂ ${"Donaudampfschiff".repeat(8)}`;
  expect(fits(), "long names make the page scroll sideways");
  return found;
}

/** Presses Tab until the focus has been everywhere, and returns true if it was always visible. */
async function showsFocus(page) {
  const count = await page.locator("a, button, input:not([type=hidden]), select").count();
  for (let pressed = 0; pressed < count; pressed++) {
    await page.keyboard.press("Tab");
    const outline = await page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle);
    if (outline === "none") return false;
  }
  return true;
}

async function main() {
  const sandbox = process.getuid() === 0 ? ["--no-sandbox"] : [];
  const browser = await chromium.launch({ executablePath, args: [...ARGS, ...sandbox] });
  // The node created its certificate itself.
  const open = (options) => browser.newContext({ ignoreHTTPSErrors: true, javaScriptEnabled: false, ...options });
  const link = JSON.parse(execFileSync("keymesh", ["console", "login", "--json"])).url;
  const { origin } = new URL(link);

  const first = await (await open()).newPage();
  await first.goto(link);
  for (const problem of await first.evaluate(check)) problems.add(`the sign-in page: ${problem}`);
  await first.getByRole("button", { name: "Sign in" }).dblclick();
  await first.waitForURL(`${origin}/`);
  const storageState = await first.context().storageState();

  // One page of each kind, such as one of all pages about a machine.
  const kinds = new Map([["/", "/"]]);
  const files = new Set();
  for (const width of [1280, 360]) {
    for (const colorScheme of ["light", "dark"]) {
      const page = await (await open({ storageState, colorScheme, viewport: { width, height: 900 } })).newPage();
      let path;
      const note = (problem) => problems.add(`${path}, ${width} pixels, ${colorScheme}: ${problem}`);
      page.on("console", (message) => note(message.text()));
      for (path of kinds.values()) {
        const response = await page.goto(origin + path);
        if (!response.ok()) note(`status ${response.status()}`);
        for (const target of await page.locator("a").evaluateAll((links) => links.map((link) => link.href))) {
          const { pathname, search, searchParams } = new URL(target);
          const kind = [pathname, ...searchParams.keys()].join(" ");
          if (searchParams.has("format")) files.add(target);
          else if (!kinds.has(kind)) kinds.set(kind, pathname + search);
        }
        if (path === "/releases" && !(await showsFocus(page))) note("the focus is invisible");
        for (const problem of await page.evaluate(check)) note(problem);
      }
    }
  }

  const page = await (await open({ storageState })).newPage();
  const commands = new Set();
  for (const path of kinds.values()) {
    await page.goto(origin + path);
    const shown = await page.locator("#commands .command").allTextContents();
    if (!shown.length) problems.add(`${path} shows no command`);
    shown.forEach((command) => commands.add(command));
  }
  for (const command of commands) {
    try {
      execFileSync("sh", ["-c", command], { stdio: "pipe" });
    } catch (error) {
      problems.add(`${command}: ${error.stderr}`);
    }
  }

  for (const file of files) {
    const response = await page.request.get(file);
    if (!response.headers()["content-type"].startsWith("text/csv")) problems.add(`${file} is no table`);
  }

  const take = async (name, path, width, height, colorScheme) => {
    const page = await (await open({ storageState, colorScheme, viewport: { width, height } })).newPage();
    await page.goto(origin + path);
    const file = `${pictures}/${name}.png`;
    await page.screenshot({ path: file });
    if (statSync(file).size > PICTURE_BYTES) problems.add(`${file} is too large`);
    for (const problem of await page.evaluate(check)) problems.add(`${name}: ${problem}`);
    await page.close();
  };
  for (const picture of PICTURES) await take(...picture);
  await page.goto(origin);
  for (const [name, nodes, answer] of FAILURES) {
    for (const node of nodes) process.kill(Number(execFileSync("pgrep", ["-P", testnet, "-f", `${node}/node.toml`])));
    // The page has to reload itself.
    await page.locator(".verdict", { hasText: answer }).waitFor({ timeout: 120_000 });
    await take(name, "/", 1280, 900, "light");
  }
  await browser.close();

  for (const problem of problems) console.error(problem);
  console.log(`${kinds.size} kinds of pages, ${commands.size} commands, ${files.size} files, ${problems.size} problems`);
  process.exitCode = problems.size ? 1 : 0;
}

main();
