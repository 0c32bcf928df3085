// The chart of admitted and denied checks. The node serves this file and page.js as one script.

/** @typedef {{ at_s: number, admitted: number, denied: number, lacking?: number }} Step */

const SERIES = /** @type {const} */ (["admitted", "denied"]);
const MARGIN = { left: 46, right: 10, top: 10, bottom: 22 };

class Chart {
  /** @type {Step[]} */
  #steps = [];
  #stepS = 1;
  /**
   * The time of the step that the reader has chosen. Without one, the cursor follows the newest.
   * @type {number | undefined}
   */
  #chosenS;
  #svg;
  #reading;

  /**
   * @param {Element} svg
   * @param {Element} reading shows the values under the cursor, and serves as the legend
   */
  constructor(svg, reading) {
    this.#svg = svg;
    this.#reading = reading;
    new ResizeObserver(() => this.#draw()).observe(svg);
    svg.addEventListener("keydown", (event) => this.#handleKey(/** @type {KeyboardEvent} */ (event)));
    svg.addEventListener("pointermove", (event) => {
      const x = /** @type {PointerEvent} */ (event).clientX - svg.getBoundingClientRect().left;
      const distances = this.#steps.map((step) => Math.abs(this.#x(step.at_s) - x));
      this.#choose(this.#steps[distances.indexOf(Math.min(...distances))]);
    });
    svg.addEventListener("pointerleave", () => this.#choose(undefined));
    svg.addEventListener("blur", () => this.#choose(undefined));
  }

  /**
   * @param {Step[]} steps
   * @param {number} stepS
   */
  show(steps, stepS) {
    this.#steps = steps;
    this.#stepS = stepS;
    this.#draw();
  }

  /** @param {KeyboardEvent} event */
  #handleKey(event) {
    const at = this.#cursor();
    const last = this.#steps.length - 1;
    /** @type {Record<string, number | undefined>} */
    const targets = { ArrowLeft: at - 1, ArrowRight: at + 1, Home: 0, End: last };
    const target = targets[event.key];
    if (target === undefined) return;
    event.preventDefault();
    this.#choose(target >= last ? undefined : this.#steps[Math.max(target, 0)]);
  }

  /** @param {Step | undefined} step */
  #choose(step) {
    this.#chosenS = step?.at_s;
    this.#draw();
  }

  #cursor() {
    const at = this.#steps.findIndex((step) => step.at_s === this.#chosenS);
    return at < 0 ? this.#steps.length - 1 : at;
  }

  /** The first and the last time of the axis, which spans a minute at least. */
  #span() {
    const lastS = this.#steps.at(-1)?.at_s ?? 0;
    return { firstS: Math.min(this.#steps[0]?.at_s ?? 0, lastS - 60), lastS };
  }

  /** @param {number} atS */
  #x(atS) {
    const { firstS, lastS } = this.#span();
    const width = this.#svg.clientWidth - MARGIN.left - MARGIN.right;
    return MARGIN.left + (width * (atS - firstS)) / (lastS - firstS);
  }

  #draw() {
    const chosen = this.#steps[this.#cursor()];
    this.#svg.replaceChildren();
    if (!chosen) {
      this.#reading.textContent = "The first values arrive within a few seconds.";
      return;
    }
    const counts = this.#steps.flatMap((step) => [step.admitted, step.denied]);
    const most = roundUp(Math.max(...counts) / this.#stepS);
    const bottom = this.#svg.clientHeight - MARGIN.bottom;
    const y = (/** @type {number} */ rate) => bottom - ((bottom - MARGIN.top) * rate) / most;
    this.#drawLacks(bottom);
    this.#drawAxes(most, y);

    const cursorX = this.#x(chosen.at_s);
    this.#add("line", { class: "cursor", x1: cursorX, x2: cursorX, y1: MARGIN.top, y2: bottom });
    this.#reading.replaceChildren(clockTime(chosen.at_s));
    for (const series of SERIES) {
      const points = this.#steps.map((step) => `${this.#x(step.at_s)},${y(step[series] / this.#stepS)}`);
      const rate = chosen[series] / this.#stepS;
      this.#add("path", { class: series, d: `M${points.join("L")}` });
      this.#add("circle", { class: series, cx: cursorX, cy: y(rate), r: 3.5 });
      const value = `${series === "denied" ? "╌╌" : "──"} ${grouped(rate)} ${series}`;
      this.#reading.append(" \u2003", element("strong", series, value));
    }
    if (this.#svg.querySelector("rect")) {
      const hosts = chosen.lacking === 1 ? "1 host" : `${chosen.lacking || "some"} hosts`;
      const note = element("span", chosen.lacking ? "warning" : "", `shaded: without the checks of ${hosts}`);
      this.#reading.append(" \u2003", note);
    }
    this.#svg.ariaValueMax = String(this.#steps.length - 1);
    this.#svg.ariaValueNow = String(this.#cursor());
    this.#svg.ariaValueText = this.#reading.textContent;
  }

  /**
   * Shades each step that lacks a member, and each time without any step.
   * @param {number} bottom
   */
  #drawLacks(bottom) {
    const { firstS, lastS } = this.#span();
    const shade = (/** @type {number} */ fromS, /** @type {number} */ toS) => {
      const x = this.#x(Math.max(fromS - this.#stepS / 2, firstS));
      const width = this.#x(Math.min(toS + this.#stepS / 2, lastS)) - x;
      this.#add("rect", { x, y: MARGIN.top, width, height: bottom - MARGIN.top });
    };
    this.#steps.forEach(({ at_s, lacking }, at) => {
      const nextS = this.#steps[at + 1]?.at_s ?? at_s;
      if (lacking) shade(at_s, at_s);
      if (nextS > at_s + this.#stepS) shade(at_s + this.#stepS, nextS - this.#stepS);
    });
  }

  /**
   * @param {number} most
   * @param {(rate: number) => number} y
   */
  #drawAxes(most, y) {
    const right = this.#svg.clientWidth - MARGIN.right;
    for (const rate of [0, most / 2, most]) {
      this.#add("line", { x1: MARGIN.left, x2: right, y1: y(rate), y2: y(rate) });
      const label = this.#add("text", { x: MARGIN.left - 6, y: y(rate) + 4, "text-anchor": "end" });
      label.textContent = rate.toLocaleString("en", { notation: "compact" });
    }
    const { firstS, lastS } = this.#span();
    const marks = { start: firstS, middle: (firstS + lastS) / 2, end: lastS };
    for (const [anchor, atS] of Object.entries(marks)) {
      const label = this.#add("text", { x: this.#x(atS), y: y(0) + 17, "text-anchor": anchor });
      label.textContent = clockTime(atS);
    }
  }

  /**
   * @param {string} name
   * @param {Record<string, string | number>} attributes
   */
  #add(name, attributes) {
    const shape = document.createElementNS(this.#svg.namespaceURI, name);
    for (const [key, value] of Object.entries(attributes)) shape.setAttribute(key, String(value));
    return this.#svg.appendChild(shape);
  }
}

/**
 * The next number whose half is round too.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return power * ([1, 2, 4, 6, 8].find((factor) => factor * power >= value) ?? 10);
}

/** @param {number} unixS */
function clockTime(unixS) {
  return dayAndTime(unixS * 1000).replace(/^\S+ /, "");
}
