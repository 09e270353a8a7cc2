import { Component, Suspense } from "react";

/** Shows `plain` while its children load, and if they fail to load or to render. */
export class Fallback extends Component {
  state = { hasFailed: false };

  static getDerivedStateFromError() {
    return { hasFailed: true };
  }

  render() {
    const { plain, children } = this.props;
    return this.state.hasFailed ? plain : <Suspense fallback={plain}>{children}</Suspense>;
  }
}
